"""Tell `/mcp` clients where to sign in (RFC 9728), so that users only need to configure the URL.

1. A 401 response gives the scope and the metadata URL, and the metadata gives the issuer. Without a scope, some clients
   request all of the issuer's scopes.
2. Clients reject metadata whose `resource` differs from their configured URL, query included. So `resource` is built
   from the request, and the query is part of the metadata's own URL.
"""

from __future__ import annotations

from typing import NotRequired
from urllib.parse import quote

from starlette.requests import Request
from typing_extensions import TypedDict

from mnemolog.gateway.auth.oidc import Issuer

RESOURCE = "/mcp"
METADATA = f"/.well-known/oauth-protected-resource{RESOURCE}"
_IN_URLS = "%:/?#[]@!$&'()*+,;=~"
"""The characters that are not percent-encoded in a URL. A quotation mark would end the header's value."""


def challenge(issuer: Issuer | None, request: Request) -> str:
    """Return the `WWW-Authenticate` header for a 401. At `/mcp`, it points to the issuer, if there is one."""
    if issuer is None or request.scope["path"] != RESOURCE:
        return "Bearer"
    # Put the scope first, because the URL may also contain `scope=`, and some clients use the first match.
    return f'Bearer scope="{_format_scope(issuer)}", resource_metadata="{_build_url(request, METADATA)}"'


class Resource(TypedDict):
    """The metadata of a protected resource (RFC 9728)."""

    resource: str
    authorization_servers: list[str]
    scopes_supported: list[str]
    bearer_methods_supported: NotRequired[list[str]]
    resource_name: NotRequired[str]


def describe_resource(issuer: Issuer, request: Request) -> Resource:
    """Return the metadata of `/mcp`. Its `resource` URL includes the request's query."""
    return {
        "resource": _build_url(request, RESOURCE),
        "authorization_servers": [issuer.url],
        "scopes_supported": _format_scope(issuer).split(),
        "bearer_methods_supported": ["header"],
        "resource_name": "mnemolog",
    }


def _format_scope(issuer: Issuer) -> str:
    return " ".join(issuer.scope.split())


def _build_url(request: Request, path: str) -> str:
    base = request.base_url
    query = request.scope["query_string"].decode("latin-1")
    # `X-Forwarded-Proto` is safe to trust here, because it only affects the sender's own response.
    forwarded_scheme = request.headers.get("x-forwarded-proto", "").partition(",")[0].strip().lower()
    scheme = "https" if forwarded_scheme == "https" else base.scheme
    return quote(f"{scheme}://{base.netloc}{path}{'?' if query else ''}{query}", safe=_IN_URLS)

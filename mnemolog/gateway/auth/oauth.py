"""`POST /oauth/token`: OAuth2 client credentials, in the body or as HTTP Basic.

1. Several tenants may have a client with the same id. The secret, compared in constant time, decides which one it is.
2. An HTTP Basic secret is tried unchanged and then percent-decoded, because SDKs encode it differently.
3. Errors use the OAuth2 format, and always have a body.
"""

from __future__ import annotations

import base64
import hashlib
import hmac
import re
from collections.abc import Iterator
from typing import NamedTuple
from urllib.parse import parse_qs, unquote_plus

from starlette.requests import Request
from starlette.responses import Response

from mnemolog.domain.ports.queries import ClientRow
from mnemolog.domain.values.errors import Unavailable
from mnemolog.gateway import parsing
from mnemolog.gateway.auth import authentication
from mnemolog.gateway.auth.identity import resolve_token_tenant
from mnemolog.gateway.call import Call, Gateway
from mnemolog.gateway.responses import answer
from mnemolog.service.errors import ServiceError

_MAX_BODY_BYTES = 64 << 10
_CLIENT_ID = re.compile(r"[A-Za-z0-9._~-]{1,128}")
_UNCACHED = {"cache-control": "no-store", "pragma": "no-cache"}


class ClientCredentials(NamedTuple):
    """A client's id and secret, as sent."""

    client: str
    secret: str


async def token(call: Call) -> Response:
    """Handle a token request."""
    try:
        raw = await parsing.body(call.request, _MAX_BODY_BYTES)
        form = parse_qs(raw.decode(), keep_blank_values=True, errors="strict")
    except (ServiceError, ValueError):
        return _refuse("invalid_request", "the body must be a short form, percent-encoded UTF-8")
    if any(len(values) > 1 for values in form.values()):
        return _refuse("invalid_request", "a parameter is given more than once; send each once")

    grant = form.get("grant_type", [""])[0]
    if not grant:
        return _refuse("invalid_request", "grant_type is missing; send grant_type=client_credentials")
    if grant != "client_credentials":
        return _refuse("unsupported_grant_type", "the only grant type is client_credentials")

    if call.gateway.settings.no_auth:
        return answer(_issue_anonymous_token(call.gateway), headers=_UNCACHED)
    try:
        return await _grant_token(call, form)
    except Unavailable:
        return _refuse("temporarily_unavailable", "the credentials cannot be read now; try again shortly", 503)


async def _grant_token(call: Call, form: dict[str, list[str]]) -> Response:
    """Issue a token for the first credentials that match a client, or respond with 401. Raises Unavailable."""
    for credentials in _parse_credentials(call.request, form):
        client = await authenticate_client(call.gateway, credentials)
        if client is None:
            continue
        # The host selects the tenant, so a request with several `Host` headers is rejected.
        hosts = call.request.headers.getlist("host")
        tenant = resolve_token_tenant(client, hosts[0] if hosts else "") if len(hosts) <= 1 else None
        if tenant is None:
            return _refuse(
                "invalid_client",
                "the request's host name does not match a tenant that this client may act for; "
                "use the address of the client's identity zone, or of one of its subscribers",
                401,
            )
        call.services.logins.record_use(tenant, f"client/{client['id']}")
        return answer(authentication.issue(call.gateway, client, tenant), headers=_UNCACHED)

    call.gateway.refusals.record_refusal(call.request)
    return _refuse(
        "invalid_client",
        "the client is unknown, or its secret is wrong; check both, or create a client with `mnemolog clients create`",
        401,
    )


def _parse_credentials(request: Request, form: dict[str, list[str]]) -> Iterator[ClientCredentials]:
    """Yield the credentials to try, first from the form and then from HTTP Basic, both raw and percent-decoded."""
    if "client_id" in form:
        yield ClientCredentials(form["client_id"][0], form.get("client_secret", [""])[0])

    scheme, _, encoded = request.headers.get("authorization", "").strip().partition(" ")
    if scheme.lower() != "basic":
        return
    try:
        raw = base64.b64decode(encoded.strip(), validate=True)
    except ValueError:
        return
    try:
        text = raw.decode()
    except UnicodeDecodeError:
        text = raw.decode("latin-1")

    client, _, secret = text.partition(":")
    yield ClientCredentials(client, secret)
    if (decoded := ClientCredentials(unquote_plus(client), unquote_plus(secret))) != (client, secret):
        yield decoded


async def authenticate_client(gateway: Gateway, credentials: ClientCredentials) -> ClientRow | None:
    """Return the client with these credentials, or None if there is none or it has expired. Raises Unavailable."""
    secret_hash = hashlib.sha256(credentials.secret.encode(errors="replace")).hexdigest()
    if not _CLIENT_ID.fullmatch(credentials.client):
        return None
    return await gateway.services.logins.match_client(
        credentials.client,
        lambda row: (
            hmac.compare_digest(row["secret_sha256"], secret_hash) and not authentication.has_expired(gateway, row)
        ),
    )


def _issue_anonymous_token(gateway: Gateway) -> authentication.Token:
    """Return a fixed token while authentication is off, so that clients with credentials work unchanged."""
    return {"access_token": "no-auth", "token_type": "bearer", "expires_in": gateway.settings.token_seconds}


def _refuse(error: str, description: str, status: int = 400) -> Response:
    headers = {**_UNCACHED, "www-authenticate": "Basic"} if status == 401 else _UNCACHED  # noqa: PLR2004 - RFC 6749 §5.2
    return answer({"error": error, "error_description": description}, status, headers)

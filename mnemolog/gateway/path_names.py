"""Match names in paths, such as the user in `/people/{user}/hold`, so that a request never reaches another name.

A name may contain any character, which causes two problems:

1. Routes are matched after decoding, so `/people/ops%2Fhold` looks like the hold of the user `ops`.
2. Proxies may decode the path, merge its slashes and resolve its dots. Clients therefore repeat the name in the
   `Mnemolog-Name` header, and a request fails if the two differ. A user's name must be repeated, either there or in
   `?user=`, because the wrong user's data could otherwise be exported or erased.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from urllib.parse import parse_qs, unquote, urlencode

from starlette.convertors import Convertor, register_url_convertor
from starlette.datastructures import Headers
from starlette.requests import Request
from starlette.routing import Match, Route
from starlette.types import ASGIApp, Scope

from mnemolog.api import NAME_HEADER
from mnemolog.gateway import parsing
from mnemolog.service.errors import invalid

_PLACEHOLDER = re.compile("{(name|user)}")
_REWRITTEN = (
    "differs from the name in the path, so nothing was done. A proxy has probably rewritten the path;"
    " make it forward paths unchanged, as in docs/operate/server.md"
)
_UNCONFIRMED = (
    "is required, because a proxy could change the name in the path. Repeat the percent-encoded name, either in the"
    " header `Mnemolog-Name: NAME` or in the query as `?user=NAME`"
)


class _Name(Convertor[str]):
    """Matches a caller-chosen name, including line breaks. Starlette's `path` would drop a trailing one."""

    regex = r"[\s\S]*"

    def convert(self, value: str) -> str:
        return value

    def to_string(self, value: str) -> str:
        return value


register_url_convertor("name", _Name())


def make_route(path: str, endpoint: ASGIApp, methods: Sequence[str]) -> Route:
    """Return the route for a path template, in which `{user}` and `{name}` match any text."""
    route_type = _RouteBelowUser if "{user}/" in path else Route
    return route_type(_PLACEHOLDER.sub(r"{\1:name}", path), endpoint, methods=list(methods))


class _RouteBelowUser(Route):
    """A route such as `/people/{user}/hold`, which does not match if its last segment is a part of the user's name."""

    def matches(self, scope: Scope) -> tuple[Match, Scope]:
        match, child_scope = super().matches(scope)
        if match is Match.NONE:
            return match, child_scope

        raw_segment = (scope.get("raw_path") or b"").partition(b"?")[0].rpartition(b"/")[2]
        whole_name = f"{child_scope['path_params']['user']}/{self.path.rpartition('/')[2]}"
        if b"%2f" in raw_segment.lower() or whole_name in _list_repeated_users(scope):
            return Match.NONE, {}
        return match, child_scope


def confirm_name(request: Request) -> None:
    """Raise ServiceError unless the name in the path matches the one in the header or query.

    Repeating the name is required for users, and optional otherwise.

    This also removes `user` from the query, so that routes don't mistake it for an argument.
    """
    user = request.path_params.get("user")
    header = _read_name(request.headers)
    if header is not None and header != request.path_params.get("user", request.path_params.get("name")):
        raise invalid(_REWRITTEN, "header", "Mnemolog-Name")
    if user is None:
        return

    query = parsing.query(request)
    repeated = query.pop("user", [])
    if any(name != user for name in repeated):
        raise invalid(_REWRITTEN, "query", "user")
    if repeated:
        request.scope["query_string"] = urlencode(query, doseq=True).encode()
    elif header is None:
        raise invalid(_UNCONFIRMED, "header", "Mnemolog-Name", kind="missing")


def _list_repeated_users(scope: Scope) -> list[str | None]:
    in_query = parse_qs(scope["query_string"].decode(errors="replace")).get("user", [])
    return [_read_name(Headers(scope=scope)), *in_query]


def _read_name(headers: Headers) -> str | None:
    encoded = headers.get(NAME_HEADER)
    return None if encoded is None else unquote(encoded.encode("latin-1"))

"""Serve the console's page, styles and scripts from the package, with no build step or external resources.

The files contain no data. The page loads the signed-in user's data from `/console/api`.

Browsers revalidate the page each time, but cache the other files, whose URLs contain a hash of all files. During a
rolling upgrade, a request can reach a gateway with a different hash, so gateways accept any hash.
"""

from __future__ import annotations

import hashlib
from collections.abc import Mapping
from functools import cache
from pathlib import Path

from starlette.requests import Request
from starlette.responses import RedirectResponse, Response
from starlette.routing import Route

PAGE = "index.html"
_FOLDER = Path(__file__).parent / "page"
_TYPES = {".html": "text/html", ".css": "text/css", ".js": "text/javascript", ".svg": "image/svg+xml"}
POLICY = (
    "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; form-action 'none'; "
    "base-uri 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'"
)
HEADERS: Mapping[str, str] = {
    "content-security-policy": POLICY,
    "referrer-policy": "no-referrer",
    "x-content-type-options": "nosniff",
    "cross-origin-opener-policy": "same-origin",
    "cross-origin-resource-policy": "same-origin",
}
"""Headers sent with every response under `/console`."""


@cache
def _list_files() -> tuple[str, ...]:
    return tuple(sorted(path.relative_to(_FOLDER).as_posix() for path in _FOLDER.rglob("*") if path.suffix in _TYPES))


@cache
def _hash_files() -> str:
    return hashlib.sha256(b"".join((_FOLDER / name).read_bytes() for name in _list_files())).hexdigest()[:16]


@cache
def _read(name: str) -> tuple[bytes, str]:
    content = (_FOLDER / name).read_bytes()
    if name == PAGE:
        content = content.replace(b'"console/', f'"console/{_hash_files()}/'.encode())
    return content, f'"{hashlib.sha256(content).hexdigest()[:32]}"'


def file(request: Request, name: str) -> Response:
    """Return a console file, or 304 if the browser has it cached."""
    content, tag = _read(name)
    is_current_version = request.path_params.get("version") == _hash_files()
    headers = {
        **HEADERS,
        "cache-control": "max-age=31536000, immutable" if is_current_version else "no-cache",
        "etag": tag,
    }
    if tag in request.headers.get("if-none-match", ""):
        return Response(status_code=304, headers=headers)
    return Response(content, headers=headers, media_type=_TYPES[Path(name).suffix])


def routes() -> list[Route]:
    """Return the routes that serve the console's files."""

    async def page(request: Request) -> Response:
        return file(request, PAGE)

    def part(name: str) -> Route:
        async def serve_file(request: Request) -> Response:
            return file(request, name)

        return Route(f"/console/{{version}}/{name}", serve_file)

    async def without_slash(request: Request) -> Response:
        del request
        # The page's relative links only work without a trailing slash.
        return RedirectResponse("../console", headers=HEADERS)

    return [Route("/console", page), Route("/console/", without_slash), *map(part, _list_files())]

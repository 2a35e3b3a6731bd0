"""Serve the AsyncAPI document and the JSON Schemas that `make docs` writes into `mnemolog/contract`.

The URLs mirror that folder, so that the document's relative references to the schemas resolve.
"""

from __future__ import annotations

from functools import cache
from pathlib import Path

from starlette.responses import Response

from mnemolog.domain.values.outcomes import Reason
from mnemolog.gateway.call import Call
from mnemolog.gateway.responses import JSON
from mnemolog.service.errors import ServiceError

_FOLDER = Path(__file__).parents[1] / "contract"


async def show_asyncapi(call: Call) -> Response:
    """Return the AsyncAPI document."""
    del call
    return Response(_read_files()["asyncapi.json"], media_type=JSON)


async def show_schema(call: Call) -> Response:
    """Return one JSON Schema. Raises ServiceError if there is none at this path."""
    content = _read_files().get("schemas/{group}/{file}".format_map(call.request.path_params))
    if content is None:
        raise ServiceError(Reason.NOT_FOUND, "there is no such schema; /asyncapi.json lists them all")
    return Response(content, media_type=JSON)


@cache
def _read_files() -> dict[str, bytes]:
    """Return all files by their relative paths. Requests look them up here, so `..` cannot reach another file."""
    return {path.relative_to(_FOLDER).as_posix(): path.read_bytes() for path in _FOLDER.rglob("*.json")}

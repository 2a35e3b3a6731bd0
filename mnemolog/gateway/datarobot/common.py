"""Helpers shared by the routes under `/api/v2`, and the `version/` route.

Fields named here are in camel case; a caller's own JSON is passed on unchanged. Lists are returned in pages of at most
100.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

from starlette.responses import Response

from mnemolog.domain.values.outcomes import Reason
from mnemolog.gateway import parsing
from mnemolog.gateway.call import Call
from mnemolog.gateway.responses import Problem, answer
from mnemolog.service.errors import ServiceError
from mnemolog.service.events.sessions import SESSION, SessionRef
from mnemolog.service.events.use_cases import SPACE
from mnemolog.service.ownership import normalize_id

PAGE = 100
VERSION = {"major": 2, "minor": 49, "versionString": "2.49.0", "releasedVersion": "2.49.0"}


class Paging(NamedTuple):
    """The part of a list to return."""

    offset: int
    limit: int


async def version(call: Call) -> Response:
    """Return the API version, which clients request first."""
    del call
    return answer(VERSION)


def parse_paging(parameters: dict[str, list[str]]) -> Paging:
    """Read the `offset` and `limit` query parameters."""
    offset = parsing.parse_int(parameters, "offset", least=0)
    limit = parsing.parse_int(parameters, "limit", least=1, most=PAGE)
    return Paging(offset or 0, PAGE if limit is None else limit)


def render_page(items: Sequence[Mapping[str, Any]], page: Paging, total: int) -> Response:
    """Return one page of results."""
    return answer({"items": list(items), "offset": page.offset, "limit": page.limit, "total": total})


def space_id(call: Call) -> str:
    """Return the space id from the request path."""
    return normalize_id(call.request.path_params["space"], SPACE)


def session_ref(call: Call) -> SessionRef:
    """Return the session identified by the request path."""
    return SessionRef(space_id(call), normalize_id(call.request.path_params["session"], SESSION))


def conflict(problem: ServiceError, name: str, key: str | None, url: str) -> ServiceError:
    """Convert a key-taken error into the SDKs' deduplication conflict. Other errors are returned unchanged.

    `name` is `Session` or `MemorySpace`. `url` is the collection's path, to which the existing resource's id is
    appended.
    """
    if problem.reason is not Reason.KEY_TAKEN:
        return problem
    existing_id = problem.existing
    location = None if existing_id is None else f"{url}{existing_id}/"
    extra = {
        "errorName": f"{name}DeduplicationConflict",
        "deduplicationKey": key,
        f"existing{name}Id": existing_id,
        f"existing{name}Url": location,
    }
    return Problem(problem.reason, problem.detail, extra=extra, headers={"location": location} if location else {})

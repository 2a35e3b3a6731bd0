"""`/api/v2/memory/{space}/sessions/`: sessions, with optimistic concurrency by `If-Match`."""

from __future__ import annotations

import re

from starlette.responses import Response

from mnemolog.domain.aggregates import session_commands as commands
from mnemolog.domain.ports.queries import SessionFilter, SessionRow
from mnemolog.domain.values.times import to_text
from mnemolog.gateway import parsing
from mnemolog.gateway.call import Call
from mnemolog.gateway.datarobot import formats
from mnemolog.gateway.datarobot.common import conflict, parse_paging, render_page, session_ref, space_id
from mnemolog.gateway.parsing import Shape, take
from mnemolog.gateway.responses import answer, answer_no_content
from mnemolog.service.errors import ServiceError, invalid

_FIELDS = {"description": "description", "metadata": "metadata", "lifecycleStrategies": "lifecycle_strategies"}
NEW_SESSION = Shape(
    commands.NewSession, {"participants": "participants", **_FIELDS, "deduplicationKey": "deduplication_key"}
)
SESSION_CHANGE = Shape(commands.SessionChange, _FIELDS)
_VERSION = re.compile(r'(?:W/)?"([0-9]{1,18})"|([0-9]{1,18})')
"""Matches a version in `If-Match`, such as `3`, `"3"` or `W/"3"`."""
_SHORTEST_SEARCH = 3


async def create(call: Call) -> Response:
    """Create a session. Without a lifecycle strategy, it is soft-deleted after 180 days.

    Raises a conflict if its deduplication key is taken.
    """
    space = space_id(call)
    new_session = take(NEW_SESSION, await parsing.parse_body(call))
    try:
        row = await call.services.sessions.create(call.context, space, new_session)
    except ServiceError as problem:
        raise conflict(problem, "Session", new_session.deduplication_key, f"/memory/{space}/sessions/") from None
    return answer(session_of(row), 201)


async def list_sessions(call: Call) -> Response:
    """List a memory space's sessions, sorted by creation time.

    Raises ServiceError if the `description` to search for is too short.
    """
    parameters = parsing.query(call.request)
    page = parse_paging(parameters)
    description = parsing.get_last_value(parameters, "description") or None
    if description is not None and len(description) < _SHORTEST_SEARCH:
        message = f"must have {_SHORTEST_SEARCH} characters or more"
        raise invalid(message, "query", "description", kind="string_too_short")
    session_filter = SessionFilter(
        tuple(parameters.get("participants", ())), description, parsing.get_last_value(parameters, "deduplicationKey")
    )
    rows, total = await call.services.sessions.page(
        call.context, space_id(call), session_filter, page.offset, page.limit
    )
    return render_page([session_of(row) for row in rows], page, total)


async def read(call: Call) -> Response:
    """Show a session."""
    return answer(session_of(await call.services.sessions.get(call.context, session_ref(call))))


async def update(call: Call) -> Response:
    """Update a session and increment its version. A body without known fields has no effect."""
    ref = session_ref(call)
    document = await parsing.parse_body(call)
    version = _parse_if_match(call)
    if not SESSION_CHANGE.fields(document):
        return await read(call)
    row = await call.services.sessions.update(call.context, ref, take(SESSION_CHANGE, document), version)
    return answer(session_of(row))


async def delete(call: Call) -> Response:
    """Soft-delete a session and its events."""
    await call.services.sessions.delete(call.context, session_ref(call))
    return answer_no_content()


def session_of(row: SessionRow) -> formats.Session:
    """Return a session in the form that the SDKs expect."""
    return {
        "id": row["id"],
        "participants": row["participants"],
        "description": row["description"],
        "metadata": row["metadata"],
        "lifecycleStrategies": row["lifecycle_strategies"],
        "version": row["version"],
        "createdAt": to_text(row["created"]),
        "deduplicationKey": row["deduplication_key"],
    }


def _parse_if_match(call: Call) -> int | None:
    """Parse the version in `If-Match`. Return None if the header is missing or is `*`.

    Raises ServiceError for any other value.
    """
    text = call.request.headers.get("if-match", "*").strip()
    if text == "*":
        return None
    match = _VERSION.fullmatch(text)
    if match is None:
        message = 'must be a session\'s version, such as "3"'
        raise invalid(message, "header", "If-Match")
    return int(match[1] or match[2])

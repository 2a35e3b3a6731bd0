"""`/api/v2/memory/{space}/sessions/`: sessions, with optimistic concurrency by `If-Match`."""

from __future__ import annotations

import re
from typing import Any, cast

from starlette.responses import Response

from mnemolog.domain.aggregates import session_commands as commands
from mnemolog.domain.ports.queries import SessionFilter, SessionRow
from mnemolog.domain.values.schema import dump_given
from mnemolog.domain.values.times import to_text
from mnemolog.gateway import parsing
from mnemolog.gateway.call import Call
from mnemolog.gateway.datarobot.common import (
    SESSION,
    SPACE,
    conflict,
    parse_paging,
    readable_session,
    readable_space,
    render_page,
    session_id,
    session_target,
    space_id,
    user_of,
)
from mnemolog.gateway.parsing import Shape, take
from mnemolog.gateway.responses import answer, answer_no_content
from mnemolog.service.errors import ServiceError, invalid

_FIELDS = {"description": "description", "metadata": "metadata", "lifecycleStrategies": "lifecycle_strategies"}
NEW_SESSION = Shape(
    commands.NewSession, {"participants": "participants", **_FIELDS, "deduplicationKey": "deduplication_key"}
)
SESSION_CHANGE = Shape(commands.SessionChange, _FIELDS)
_VERSION = re.compile(r'(?:W/)?"([0-9]{1,18})"|([0-9]{1,18})')
_SHORTEST_SEARCH = 3


async def create(call: Call) -> Response:
    """Open a session; without a lifecycle strategy it is soft-deleted after 180 days."""
    space = space_id(call)
    new = take(NEW_SESSION, await parsing.parse_body(call))
    target = commands.InSpace(space=space, user=await user_of(call, space))
    try:
        accepted = await call.send(commands.CreateSession(target=target, parts=(new,)), SPACE)
    except ServiceError as problem:
        url = f"/memory/{target.space}/sessions/"
        raise conflict(problem, "Session", new.deduplication_key, url) from None
    return answer(session_of(await readable_session(call, target.space, accepted.facts[0].subject)), 201)


async def list_sessions(call: Call) -> Response:
    """List the sessions of a memory space by time of creation."""
    parameters = parsing.query(call.request)
    page = parse_paging(parameters)
    part = parsing.get_last_value(parameters, "description") or None
    if part is not None and len(part) < _SHORTEST_SEARCH:
        message = f"must have {_SHORTEST_SEARCH} characters or more"
        raise invalid(message, "query", "description", kind="string_too_short")
    wanted = SessionFilter(
        tuple(parameters.get("participants", ())), part, parsing.get_last_value(parameters, "deduplicationKey")
    )
    space = await readable_space(call, space_id(call))
    tenant = call.principal.tenant
    rows, total = await call.ports.queries.sessions(tenant, space["id"], wanted, page.offset, page.limit)
    call.record_usage("list", len(rows), stream=f"space/{space['id']}")
    return render_page([session_of(row) for row in rows], page, total)


async def read(call: Call) -> Response:
    """Show a session."""
    row = await readable_session(call, space_id(call), session_id(call))
    call.record_usage("read", 1, stream=f"session/{row['id']}")
    return answer(session_of(row))


async def update(call: Call) -> Response:
    """Change a session. Each change increases its version by one. A body without known fields changes nothing."""
    space, session = space_id(call), session_id(call)
    document = await parsing.parse_body(call)
    version = _parse_if_match(call)
    if not SESSION_CHANGE.fields(document):
        return await read(call)
    change = take(SESSION_CHANGE, document)
    # A new strategy may hide the session at once, if its count has been reached. Then it could not be read afterwards.
    before = (
        await call.ports.queries.session(call.principal.tenant, space, session) if change.lifecycle_strategies else None
    )
    target = commands.VersionedSession(space=space, user=await user_of(call, space), session=session, version=version)
    await call.send(commands.UpdateSession(target=target, parts=(change,)), SESSION)
    try:
        row = await readable_session(call, space, session)
    except ServiceError:
        if before is None:
            raise
        row = cast("SessionRow", {**before, **dump_given(change), "version": before["version"] + 1})
    return answer(session_of(row))


async def delete(call: Call) -> Response:
    """Hide a session with its events."""
    await call.send(commands.DeleteSession(target=await session_target(call)), SESSION)
    return answer_no_content()


def session_of(row: SessionRow) -> dict[str, Any]:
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
    """Return the version in `If-Match`, quoted or not; None if it is absent or `*`, which accept any version."""
    text = call.request.headers.get("if-match", "*").strip()
    if text == "*":
        return None
    found = _VERSION.fullmatch(text)
    if found is None:
        message = 'must be a session\'s version, such as "3"'
        raise invalid(message, "header", "If-Match")
    return int(found[1] or found[2])

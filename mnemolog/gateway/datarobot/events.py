"""`…/sessions/{session}/events/`: append, change, hide and list events, singly or in batches.

1. Requests have `type` and a nested `emitter`; answers have `eventType`, `emitterType` and `emitterId`.
2. `createdAt` also serves as an event's version: an update with a different one is refused.
3. A batch is one command: it is accepted or refused as a whole.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from starlette.responses import Response

from mnemolog.domain.aggregates import session_commands as commands
from mnemolog.domain.ports.queries import EventFilter, EventRow
from mnemolog.domain.values.outcomes import Accepted
from mnemolog.domain.values.rules import BATCH_LIMIT
from mnemolog.domain.values.times import from_text, to_text
from mnemolog.gateway import parsing
from mnemolog.gateway.call import Call
from mnemolog.gateway.datarobot.common import (
    PAGE,
    SESSION,
    Paging,
    parse_paging,
    readable_session,
    render_page,
    session_id,
    session_target,
    space_id,
)
from mnemolog.gateway.parsing import Shape, take, take_each
from mnemolog.gateway.responses import answer, answer_no_content
from mnemolog.service.errors import invalid, not_found_error

_EVENT = "event"
_ENTRY = "event/"
_FIELDS = {"body": "body", "type": "type", "emitter": "emitter"}
NEW_EVENT = Shape(commands.NewEvent, _FIELDS)
EVENT_CHANGE = Shape(commands.EventChange, {"sequenceId": "sequence_id", **_FIELDS, "createdAt": "created_at"})
_EMITTER = ("type", "id")
_MAX_DIGITS = 15


async def append(call: Call) -> Response:
    """Append an event."""
    event = take(NEW_EVENT, _clean(await parsing.parse_body(call)))
    target = await session_target(call)
    accepted = await call.send(commands.AppendEvents(target=target, parts=(event,)), SESSION)
    return answer((await _load_written_events(call, target, accepted))[0], 201)


async def append_batch(call: Call) -> Response:
    """Append up to 200 events with consecutive sequence ids. If one is refused, all are."""
    events = take_each(NEW_EVENT, await _parse_batch(call), "body", "events")
    target = await session_target(call)
    accepted = await call.send(commands.AppendEvents(target=target, parts=events), SESSION)
    return answer({"items": await _load_written_events(call, target, accepted)}, 201)


async def update(call: Call) -> Response:
    """Change an event, if it still has the `createdAt` that the caller saw."""
    sequence = _parse_sequence(call)
    fields: dict[str, Any] = {"sequenceId": sequence}
    token = parsing.get_last_value(parsing.query(call.request), "createdAt")
    if token is not None:
        _check_time(token, "query", "createdAt")
        fields["createdAt"] = token
    document = _clean(await parsing.parse_body(call))
    change = take(EVENT_CHANGE, {name: document[name] for name in _FIELDS if name in document} | fields)
    target = await session_target(call)
    accepted = await call.send(commands.UpdateEvents(target=target, parts=(change,)), SESSION)
    return answer((await _load_written_events(call, target, accepted))[0])


async def update_batch(call: Call) -> Response:
    """Change up to 200 events. If one change is refused, all are."""
    items = await _parse_batch(call)
    changes = take_each(EVENT_CHANGE, items, "body", "events")
    seen: set[int] = set()
    for index, change in enumerate(changes):
        if change.sequence_id in seen:
            message = "stands twice in this batch; an event can be changed once"
            raise invalid(message, "body", "events", index, "sequenceId")
        seen.add(change.sequence_id)
        if change.created_at is not None:
            _check_time(change.created_at, "body", "events", index, "createdAt")
    target = await session_target(call)
    accepted = await call.send(commands.UpdateEvents(target=target, parts=changes), SESSION)
    return answer({"items": await _load_written_events(call, target, accepted)})


async def delete(call: Call) -> Response:
    """Hide an event. Its sequence id is not used again."""
    session, sequence = await session_target(call), _parse_sequence(call)
    target = commands.EventTarget(space=session.space, user=session.user, session=session.session, sequence=sequence)
    await call.send(commands.DeleteEvent(target=target), _EVENT)
    return answer_no_content()


async def list_events(call: Call) -> Response:
    """List events by sequence id: a page, or the last n."""
    parameters = parsing.query(call.request)
    page = parse_paging(parameters)
    newest = parsing.parse_int(parameters, "lastN", least=1, most=PAGE)
    if newest is not None and "offset" in parameters:
        message = "lastN and offset exclude each other"
        raise invalid(message, "query", "lastN")
    if newest is not None:
        page = Paging(0, min(newest, page.limit))
        newest = page.limit
    session = await readable_session(call, space_id(call), session_id(call))
    wanted = EventFilter(parsing.get_last_value(parameters, "eventType"), newest, page.offset, page.limit)
    rows, total = await call.ports.queries.events(call.principal.tenant, session["id"], wanted)
    call.record_usage("list", len(rows), stream=f"session/{session['id']}")
    return render_page([event_of(row) for row in rows], page, total)


def event_of(row: EventRow) -> dict[str, Any]:
    """Return an event in the form that the SDKs expect."""
    return {
        "sequenceId": row["sequence"],
        "body": row["body"],
        "eventType": row["type"],
        "emitterType": row["emitter"].get("type"),
        "emitterId": row["emitter"].get("id"),
        "createdAt": to_text(row["created"]),
    }


def _parse_sequence(call: Call) -> int:
    text: str = call.request.path_params["sequence"]
    if not (text.isascii() and text.isdigit() and len(text) <= _MAX_DIGITS):
        raise not_found_error(_EVENT)
    return int(text)


async def _parse_batch(call: Call) -> Sequence[Any]:
    events = (await parsing.parse_body(call)).get("events")
    if not isinstance(events, list) or not 1 <= len(events) <= BATCH_LIMIT:
        message = f"must be a list of 1 to {BATCH_LIMIT} events"
        raise invalid(message, "body", "events", kind="list_type")
    return [_clean(event) for event in events]


def _clean(event: Any) -> Any:
    """Return an event without unknown fields in its emitter: they are ignored, like those on the top level."""
    if not isinstance(event, dict) or not isinstance(event.get("emitter"), dict):
        return event
    emitter: Mapping[str, Any] = event["emitter"]
    return {**event, "emitter": {name: emitter[name] for name in _EMITTER if name in emitter}}


def _check_time(text: str, *loc: str | int) -> None:
    try:
        from_text(text)
    except (ValueError, OverflowError):
        message = "must be an ISO-8601 time, as an earlier answer gave it"
        raise invalid(message, *loc, kind="datetime_parsing") from None


async def _load_written_events(call: Call, target: commands.SessionTarget, accepted: Accepted) -> list[dict[str, Any]]:
    """Return the events of a write as they are now, without deleted ones. Raises Problem if all are deleted."""
    if accepted.repeated:
        await readable_session(call, target.space, target.session)
    subjects = [fact.subject for fact in accepted.facts if fact.subject.startswith(_ENTRY)]
    sequences = [int(subject.removeprefix(_ENTRY)) for subject in subjects]
    rows = await call.ports.queries.event_rows(call.principal.tenant, target.session, sequences)
    found = [event_of(row) for row in rows if row is not None]
    if not found:
        raise not_found_error(_EVENT)
    return found

"""`…/sessions/{session}/events/`: append, change, soft-delete and list events, singly or in batches.

1. Requests have `type` and a nested `emitter`; responses have `eventType`, `emitterType` and `emitterId`.
2. `createdAt` also serves as an event's version: an update with a different value is rejected.
3. A batch is one command, so it is atomic.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from starlette.responses import Response

from mnemolog.domain.aggregates import session_commands as commands
from mnemolog.domain.ports.queries import EventFilter, EventRow
from mnemolog.domain.values.rules import BATCH_LIMIT
from mnemolog.domain.values.times import from_text, to_text
from mnemolog.gateway import parsing
from mnemolog.gateway.call import Call
from mnemolog.gateway.datarobot import formats
from mnemolog.gateway.datarobot.common import PAGE, Paging, parse_paging, render_page, session_ref
from mnemolog.gateway.parsing import Shape, take, take_each
from mnemolog.gateway.responses import answer, answer_no_content
from mnemolog.service.errors import invalid, not_found_error
from mnemolog.service.events.sessions import EVENT

_FIELDS = {"body": "body", "type": "type", "emitter": "emitter"}
NEW_EVENT = Shape(commands.NewEvent, _FIELDS)
EVENT_CHANGE = Shape(commands.EventChange, {"sequenceId": "sequence_id", **_FIELDS, "createdAt": "created_at"})
_EMITTER = ("type", "id")
_MAX_DIGITS = 15


async def append(call: Call) -> Response:
    """Append an event."""
    event = take(NEW_EVENT, _drop_unknown_emitter_fields(await parsing.parse_body(call)))
    (row,) = await call.services.sessions.append_events(call.context, session_ref(call), [event])
    return answer(event_of(row), 201)


async def append_batch(call: Call) -> Response:
    """Append up to 200 events atomically, with consecutive sequence ids."""
    events = take_each(NEW_EVENT, await _parse_batch(call), "body", "events")
    rows = await call.services.sessions.append_events(call.context, session_ref(call), events)
    return answer(formats.EventBatch(items=[event_of(row) for row in rows]), 201)


async def update(call: Call) -> Response:
    """Update an event. If the caller sends `createdAt`, the event must not have changed since."""
    sequence = _parse_sequence(call)
    fields: dict[str, Any] = {"sequenceId": sequence}
    token = parsing.get_last_value(parsing.query(call.request), "createdAt")
    if token is not None:
        _check_time(token, "query", "createdAt")
        fields["createdAt"] = token
    document = _drop_unknown_emitter_fields(await parsing.parse_body(call))
    change = take(EVENT_CHANGE, {name: document[name] for name in _FIELDS if name in document} | fields)
    (row,) = await call.services.sessions.update_events(call.context, session_ref(call), [change])
    return answer(event_of(row))


async def update_batch(call: Call) -> Response:
    """Change up to 200 events atomically. Raises ServiceError if an event is listed twice."""
    items = await _parse_batch(call)
    changes = take_each(EVENT_CHANGE, items, "body", "events")
    sequence_ids: set[int] = set()
    for index, change in enumerate(changes):
        if change.sequence_id in sequence_ids:
            message = "appears twice in this batch; an event can be changed once"
            raise invalid(message, "body", "events", index, "sequenceId")
        sequence_ids.add(change.sequence_id)
        if change.created_at is not None:
            _check_time(change.created_at, "body", "events", index, "createdAt")
    rows = await call.services.sessions.update_events(call.context, session_ref(call), changes)
    return answer(formats.EventBatch(items=[event_of(row) for row in rows]))


async def delete(call: Call) -> Response:
    """Soft-delete an event. Its sequence id is not reused."""
    await call.services.sessions.delete_event(call.context, session_ref(call), _parse_sequence(call))
    return answer_no_content()


async def list_events(call: Call) -> Response:
    """List a page of events, or the last N, in sequence order. Raises ServiceError for `lastN` with `offset`."""
    parameters = parsing.query(call.request)
    page = parse_paging(parameters)
    last_count = parsing.parse_int(parameters, "lastN", least=1, most=PAGE)
    if last_count is not None and "offset" in parameters:
        message = "lastN and offset are mutually exclusive"
        raise invalid(message, "query", "lastN")
    if last_count is not None:
        page = Paging(0, min(last_count, page.limit))
        last_count = page.limit
    event_filter = EventFilter(parsing.get_last_value(parameters, "eventType"), last_count, page.offset, page.limit)
    rows, total = await call.services.sessions.list_events(call.context, session_ref(call), event_filter)
    return render_page([event_of(row) for row in rows], page, total)


def event_of(row: EventRow) -> formats.Event:
    """Return an event in the form that the SDKs expect."""
    return {
        "sequenceId": row["sequence"],
        "body": row["body"],
        "eventType": row["type"],
        "emitterType": row["emitter"].get("type", ""),
        "emitterId": row["emitter"].get("id"),
        "createdAt": to_text(row["created"]),
    }


def _parse_sequence(call: Call) -> int:
    text: str = call.request.path_params["sequence"]
    if not (text.isascii() and text.isdigit() and len(text) <= _MAX_DIGITS):
        raise not_found_error(EVENT)
    return int(text)


async def _parse_batch(call: Call) -> Sequence[Any]:
    events = (await parsing.parse_body(call)).get("events")
    if not isinstance(events, list) or not 1 <= len(events) <= BATCH_LIMIT:
        message = f"must be a list of 1 to {BATCH_LIMIT} events"
        raise invalid(message, "body", "events", kind="list_type")
    return [_drop_unknown_emitter_fields(event) for event in events]


def _drop_unknown_emitter_fields(event: Any) -> Any:
    """Drop unknown fields from an event's emitter, since they are ignored like unknown top-level fields."""
    if not isinstance(event, dict) or not isinstance(event.get("emitter"), dict):
        return event
    emitter: Mapping[str, Any] = event["emitter"]
    return {**event, "emitter": {name: emitter[name] for name in _EMITTER if name in emitter}}


def _check_time(text: str, *loc: str | int) -> None:
    try:
        from_text(text)
    except (ValueError, OverflowError):
        message = "must be an ISO-8601 time, as returned by an earlier response"
        raise invalid(message, *loc, kind="datetime_parsing") from None

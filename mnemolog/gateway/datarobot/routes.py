"""The route table for `/api/v2`."""

from __future__ import annotations

from typing import Any

from mnemolog.domain.values.rules import BATCH_LIMIT
from mnemolog.gateway.datarobot import common, formats, sessions, spaces
from mnemolog.gateway.datarobot import events as datarobot_events
from mnemolog.gateway.operations import Operation, Parameter, int_schema
from mnemolog.gateway.parsing import Shape, schema_of

_TEXT = {"type": "string"}
_SPACES = "/api/v2/memory/"
_SPACE = _SPACES + "{space}/"
_SESSIONS = _SPACE + "sessions/"
_SESSION = _SESSIONS + "{session}/"
_EVENTS = _SESSION + "events/"
_PAGE = (
    Parameter("offset", "number of results to skip", int_schema(0, default=0)),
    Parameter("limit", "maximum number of results", int_schema(1, common.PAGE, common.PAGE)),
)
_KEY = Parameter("deduplicationKey", "only the item with exactly this key", _TEXT)
_HELLO = {"body": {"content": "Hello"}, "emitter": {"type": "user", "id": "ada"}, "type": "message"}


def _describe_batch(shape: Shape[Any]) -> dict[str, Any]:
    item = schema_of(shape)
    definitions = item.pop("$defs", {})
    events = {"type": "array", "items": item, "minItems": 1, "maxItems": BATCH_LIMIT}
    return {"type": "object", "properties": {"events": events}, "required": ["events"], "$defs": definitions}


def _make_event_change_schema() -> dict[str, Any]:
    """Return the body schema for changing one event, without the fields that come from the path and query."""
    schema = schema_of(datarobot_events.EVENT_CHANGE)
    for name in ("sequenceId", "createdAt"):
        del schema["properties"][name]
    del schema["required"]
    return schema


DATAROBOT = (
    Operation(
        method="GET",
        path="/api/v2/version/",
        operation_id="datarobot_version",
        rights=(),
        handle=common.version,
        tag="Version",
        summary="Show the API version",
        entrance="token",
        effect="none",
        answer=formats.Version,
    ),
    Operation(
        method="POST",
        path=_SPACES + "new/",
        operation_id="datarobot_spaces_create",
        handle=spaces.create,
        tag="Memory spaces",
        summary="Create a memory space",
        entrance="token",
        effect="write",
        status=201,
        body=schema_of(spaces.NEW_SPACE),
        example={"description": "Planning", "deduplicationKey": "planning"},
        answer=formats.MemorySpace,
        errors=(409, 422),
    ),
    Operation(
        method="GET",
        path=_SPACES,
        operation_id="datarobot_spaces_listing",
        handle=spaces.list_spaces,
        tag="Memory spaces",
        summary="List the caller's memory spaces",
        entrance="token",
        effect="read",
        answer=formats.MemorySpaces,
        parameters=(*_PAGE, _KEY),
        errors=(422,),
    ),
    Operation(
        method="GET",
        path=_SPACE,
        operation_id="datarobot_spaces_read",
        handle=spaces.read,
        tag="Memory spaces",
        summary="Show a memory space",
        entrance="token",
        effect="read",
        answer=formats.MemorySpace,
        errors=(404,),
    ),
    Operation(
        method="PATCH",
        path=_SPACE,
        operation_id="datarobot_spaces_update",
        handle=spaces.update,
        tag="Memory spaces",
        summary="Change a memory space; null clears a field",
        entrance="token",
        effect="write",
        body=schema_of(spaces.SPACE_CHANGE),
        example={"description": None, "llmModelName": "small"},
        answer=formats.MemorySpace,
        errors=(404, 422),
    ),
    Operation(
        method="DELETE",
        path=_SPACE,
        operation_id="datarobot_spaces_delete",
        handle=spaces.delete,
        tag="Memory spaces",
        summary="Soft-delete a memory space and its sessions",
        entrance="token",
        effect="write",
        status=204,
        errors=(404,),
    ),
    Operation(
        method="POST",
        path=_SESSIONS,
        operation_id="datarobot_sessions_create",
        handle=sessions.create,
        tag="Sessions",
        summary="Create a session",
        entrance="token",
        effect="write",
        status=201,
        body=schema_of(sessions.NEW_SESSION),
        example={"participants": ["ada"], "lifecycleStrategies": [], "metadata": {"topic": "plans"}},
        answer=formats.Session,
        errors=(404, 409, 422),
    ),
    Operation(
        method="GET",
        path=_SESSIONS,
        operation_id="datarobot_sessions_listing",
        handle=sessions.list_sessions,
        tag="Sessions",
        summary="List the sessions of a memory space",
        entrance="token",
        effect="read",
        answer=formats.Sessions,
        parameters=(
            *_PAGE,
            _KEY,
            Parameter(
                "participants", "match any of these; repeat the parameter for each", {"type": "array", "items": _TEXT}
            ),
            Parameter("description", "a substring of the description, at least 3 characters, case-insensitive", _TEXT),
        ),
        errors=(404, 422),
    ),
    Operation(
        method="GET",
        path=_SESSION,
        operation_id="datarobot_sessions_read",
        handle=sessions.read,
        tag="Sessions",
        summary="Show a session",
        entrance="token",
        effect="read",
        answer=formats.Session,
        errors=(404,),
    ),
    Operation(
        method="PATCH",
        path=_SESSION,
        operation_id="datarobot_sessions_update",
        handle=sessions.update,
        tag="Sessions",
        summary="Change a session, if it still has the version in If-Match",
        entrance="token",
        effect="write",
        body=schema_of(sessions.SESSION_CHANGE),
        example={"description": "Plans of Monday"},
        answer=formats.Session,
        parameters=(Parameter("If-Match", 'the version that the caller saw, such as `"3"`', _TEXT, "header"),),
        errors=(404, 409, 422),
    ),
    Operation(
        method="DELETE",
        path=_SESSION,
        operation_id="datarobot_sessions_delete",
        handle=sessions.delete,
        tag="Sessions",
        summary="Soft-delete a session and its events",
        entrance="token",
        effect="write",
        status=204,
        errors=(404,),
    ),
    Operation(
        method="POST",
        path=_EVENTS,
        operation_id="datarobot_events_append",
        handle=datarobot_events.append,
        tag="Events",
        summary="Append an event",
        entrance="token",
        effect="write",
        status=201,
        body=schema_of(datarobot_events.NEW_EVENT),
        example=_HELLO,
        answer=formats.Event,
        errors=(400, 404, 422),
    ),
    Operation(
        method="GET",
        path=_EVENTS,
        operation_id="datarobot_events_listing",
        handle=datarobot_events.list_events,
        tag="Events",
        summary="List events by sequence id, or the last n",
        entrance="token",
        effect="read",
        answer=formats.Events,
        parameters=(
            *_PAGE,
            Parameter(
                "lastN", "the last n events, oldest first; cannot be combined with offset", int_schema(1, common.PAGE)
            ),
            Parameter("eventType", "events of this type only", _TEXT),
        ),
        errors=(404, 422),
    ),
    Operation(
        method="POST",
        path=_EVENTS + "batch/",
        operation_id="datarobot_events_append_batch",
        handle=datarobot_events.append_batch,
        tag="Events",
        summary=f"Append up to {BATCH_LIMIT} events atomically",
        entrance="token",
        effect="write",
        status=201,
        body=_describe_batch(datarobot_events.NEW_EVENT),
        example={"events": [_HELLO]},
        answer=formats.EventBatch,
        errors=(400, 404, 422),
    ),
    Operation(
        method="PATCH",
        path=_EVENTS + "batch/",
        operation_id="datarobot_events_update_batch",
        handle=datarobot_events.update_batch,
        tag="Events",
        summary=f"Change up to {BATCH_LIMIT} events atomically",
        entrance="token",
        effect="write",
        body=_describe_batch(datarobot_events.EVENT_CHANGE),
        example={"events": [{"sequenceId": 0, "body": {"content": "Hello, Ada"}}]},
        answer=formats.EventBatch,
        errors=(400, 404, 422),
    ),
    Operation(
        method="PATCH",
        path=_EVENTS + "{sequence}/",
        operation_id="datarobot_events_update",
        handle=datarobot_events.update,
        tag="Events",
        summary="Change an event, if it still has this createdAt",
        entrance="token",
        effect="write",
        body=_make_event_change_schema(),
        example={"body": {"content": "Hello, Ada"}},
        answer=formats.Event,
        parameters=(
            Parameter("createdAt", "the event's last known `createdAt`; if omitted, the last writer wins", _TEXT),
        ),
        errors=(400, 404, 422),
    ),
    Operation(
        method="DELETE",
        path=_EVENTS + "{sequence}/",
        operation_id="datarobot_events_delete",
        handle=datarobot_events.delete,
        tag="Events",
        summary="Soft-delete an event",
        entrance="token",
        effect="write",
        status=204,
        errors=(404,),
    ),
)

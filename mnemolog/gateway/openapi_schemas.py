"""JSON schemas of the resources in responses, each with an example, for the OpenAPI document."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

_ID = "019a9bd4-5c80-8a2f-9e41-6f0c2b7d8e13"
_TEXT = {"type": "string"}
_TEXTS = {"type": "array", "items": _TEXT}
_MAYBE = {"type": ["string", "null"]}
_TIME = {"type": "string", "format": "date-time"}
_NUMBER = {"type": "integer"}
_DAYS = {"type": ["integer", "null"], "minimum": 0}
_OBJECT = {"type": "object"}
_AT = "2026-11-18T12:26:40.123000Z"


def _describe_resource(
    example: Mapping[str, Any], optional: Mapping[str, Any] | None = None, **fields: Mapping[str, Any]
) -> dict[str, Any]:
    return {
        "type": "object",
        "properties": {**fields, **(optional or {})},
        "required": list(fields),
        "examples": [example],
    }


def _make_ref(name: str) -> dict[str, Any]:
    return {"$ref": f"#/components/schemas/{name}"}


def _list(one: Mapping[str, Any]) -> dict[str, Any]:
    return {"type": "array", "items": one}


def _describe_page(name: str) -> dict[str, Any]:
    return {
        "type": "object",
        "properties": {"items": _list(_make_ref(name)), "offset": _NUMBER, "limit": _NUMBER, "total": _NUMBER},
        "required": ["items", "offset", "limit", "total"],
    }


def _describe_collection(name: str) -> dict[str, Any]:
    return {
        "type": "object",
        "properties": {"@odata.count": _NUMBER, "value": _list(_make_ref(name))},
        "required": ["value"],
    }


_MEMORY = {
    "id": _ID,
    "agentID": "planner",
    "invokerID": "ada",
    "content": "Ada prefers dark mode.",
    "metadata": {"source": "chat"},
    "createTimestamp": _AT,
    "updateTimestamp": _AT,
}
_EVENT = {
    "sequenceId": 0,
    "body": {"content": "Hello"},
    "eventType": "message",
    "emitterType": "user",
    "emitterId": "ada",
    "createdAt": _AT,
}
_OWNED = {"id": _TEXT, "agentID": _TEXT, "invokerID": _TEXT}
_KEPT = {**_OWNED, "content": _TEXT, "metadata": _OBJECT, "createTimestamp": _TIME, "updateTimestamp": _TIME}
_ENTRY = {
    "stream": f"acme/memory/{_ID}",
    "version": 0,
    "what": "memory-added",
    "position": "0:17",
    "time": _AT,
    "actor": "client/planner",
    "changes": [{"field": "content", "after": "Ada prefers dark mode."}],
}
_PAST = {"kind": "memory", "id": _ID, "agent": "planner", "invoker": "ada", "content": "Ada prefers dark mode."}
_OLD = [{"until": "2026-11-26T09:30:00.000000Z", "content": "Ada prefers light mode."}]
_ROWS = {"type": "array", "items": _OBJECT}

_KNOWN = {
    "id": _ID,
    "text": "Ann prefers dark mode.",
    "user": "ann",
    "agent": "assistant",
    "key": "display",
    "metadata": {"topic": "ui"},
    "created": _AT,
    "updated": _AT,
    "version": 1,
}

EXAMPLES: Mapping[str, Mapping[str, Any]] = {
    "Entry": _KNOWN,
    "Hit": {**_KNOWN, "score": 0.61, "similarity": 0.61},
    "Past": {
        "version": 1,
        "time": _AT,
        "actor": "token/t-1",
        "text": "Ann prefers dark mode.",
        "changes": [{"field": "text", "after": "Ann prefers dark mode."}],
    },
    "Conversation": {
        "name": "order 17",
        "user": "ann",
        "agent": "assistant",
        "messages": 2,
        "created": _AT,
        "updated": _AT,
    },
    "Utterance": {
        "id": _ID,
        "role": "user",
        "text": "Where is my order?",
        "metadata": {},
        "created": _AT,
        "number": 0,
        "conversation": "ticket-7",
        "user": "ann",
        "agent": "assistant",
    },
    "People": {"items": [{"user": "ada", "memories": 12, "messages": 40, "spaces": 1, "sessions": 3}], "next": None},
    "Held": {"user": "ada", "hold": {"reason": "case 2026-17", "created": _AT}},
    "Person": {
        "user": "ada",
        "hold": None,
        "agents": [{"agent": "planner", "memories": 12, "messages": 40}],
        "spaces": [{"id": _ID, "description": "Planning", "created": _AT}],
        "sessions": [],
        "credentials": [{"kind": "token", "id": "tk-1", "created": _AT}],
    },
    "PersonCopy": {
        "user": "ada",
        "memories": [
            {"id": _ID, "agent": "planner", "content": "Ada prefers dark mode.", "created": _AT, "earlier": _OLD}
        ],
        **{name: [] for name in ("messages", "spaces", "sessions", "credentials", "searches", "similar")},
        "compared": True,
    },
    "PersonErased": {
        "id": _ID,
        "erased": {"agents": 1, "spaces": 0, "sessions": 1, "events": 0, "credentials": 1},
        "done": False,
        "left": {"agents": 0, "spaces": 1, "sessions": 0, "events": 0, "credentials": 0},
        "held": ["bob"],
        "similar": ["memories.ada"],
        "compared": True,
    },
    "ErasurePreview": {"kind": "owner", "asOf": _AT, "memories": 12, "messages": 40, "spaces": 0, "usageLogs": 3},
    "Erasure": {"kind": "owner", "id": _ID},
}
"""Examples for the schemas that are made from the models of `mnemolog.service`."""

RESOURCES: Mapping[str, dict[str, Any]] = {
    "Problem": _describe_resource(
        {
            "type": "about:blank",
            "title": "Conflict",
            "status": 409,
            "detail": "this memory has version 2 now, and not version 1: read it again, then decide anew",
            "reason": "version-mismatch",
            "existing": _ID,
        },
        type=_TEXT,
        title=_TEXT,
        status=_NUMBER,
        detail=_TEXT,
        optional={"reason": _TEXT, "existing": _TEXT},
    ),
    "Memory": _describe_resource(_MEMORY, **_KEPT),
    "Memories": _describe_collection("Memory"),
    "SearchResult": _describe_resource({**_MEMORY, "similarity": 0.76}, **_KEPT, similarity={"type": "number"}),
    "SearchResults": _describe_collection("SearchResult"),
    "Message": _describe_resource(
        {
            "id": _ID,
            "agentID": "planner",
            "invokerID": "ada",
            "messageGroup": "monday",
            "role": "USER",
            "content": "Good morning",
            "metadata": {},
            "createTimestamp": _AT,
        },
        **_OWNED,
        messageGroup=_TEXT,
        role={"enum": ["USER", "ASSISTANT", "SYSTEM", "TOOL"]},
        content=_TEXT,
        metadata=_OBJECT,
        createTimestamp=_TIME,
    ),
    "Messages": _describe_collection("Message"),
    "RetentionConfig": _describe_resource(
        {
            "id": 1,
            "messageDays": 30,
            "memoryDays": None,
            "usageLogDays": None,
            "createTimestamp": _AT,
            "updateTimestamp": _AT,
        },
        id=_NUMBER,
        messageDays=_DAYS,
        memoryDays=_DAYS,
        usageLogDays=_DAYS,
        createTimestamp={**_TIME, "type": ["string", "null"]},
        updateTimestamp={**_TIME, "type": ["string", "null"]},
    ),
    "RetentionPreview": _describe_resource(
        {"asOf": _AT, "memories": 12, "messages": 0, "usageLogs": 3},
        asOf=_TIME,
        memories=_NUMBER,
        messages=_NUMBER,
        usageLogs=_NUMBER,
    ),
    "Grant": _describe_resource({"grant": "{…}", "ends": "2026-11-26T09:30:00.000000Z"}, grant=_TEXT, ends=_TEXT),
    "Token": _describe_resource(
        {"access_token": "eyJ…", "token_type": "bearer", "expires_in": 43_199, "scope": "memory", "jti": _ID},
        access_token=_TEXT,
        token_type=_TEXT,
        expires_in=_NUMBER,
    ),
    "MemorySpace": _describe_resource(
        {
            "memorySpaceId": _ID,
            "userId": "ada",
            "tenantId": "acme",
            "description": "Planning",
            "llmModelName": None,
            "llmBaseUrl": None,
            "customInstructions": None,
            "createdAt": _AT,
            "deduplicationKey": None,
        },
        memorySpaceId=_TEXT,
        userId=_TEXT,
        tenantId=_TEXT,
        description=_MAYBE,
        llmModelName=_MAYBE,
        llmBaseUrl=_MAYBE,
        customInstructions=_MAYBE,
        createdAt=_TIME,
        deduplicationKey=_MAYBE,
    ),
    "MemorySpaces": _describe_page("MemorySpace"),
    "Session": _describe_resource(
        {
            "id": _ID,
            "participants": ["ada"],
            "description": None,
            "metadata": None,
            "lifecycleStrategies": [{"type": "soft_delete", "trigger": {"ttl": 15_552_000}}],
            "version": 1,
            "createdAt": _AT,
            "deduplicationKey": None,
        },
        id=_TEXT,
        participants=_TEXTS,
        description=_MAYBE,
        metadata={"type": ["object", "null"]},
        lifecycleStrategies={"type": "array", "items": _OBJECT},
        version=_NUMBER,
        createdAt=_TIME,
        deduplicationKey=_MAYBE,
    ),
    "Sessions": _describe_page("Session"),
    "Event": _describe_resource(
        _EVENT,
        sequenceId=_NUMBER,
        body=_OBJECT,
        eventType=_TEXT,
        emitterType=_TEXT,
        emitterId=_MAYBE,
        createdAt=_TIME,
    ),
    "Events": _describe_page("Event"),
    "EventBatch": _describe_resource(
        {"items": [_EVENT]}, items={"type": "array", "items": {"$ref": "#/components/schemas/Event"}}
    ),
    "History": _describe_resource(
        {"entries": [_ENTRY], "unknownStreams": 0}, entries={"type": "array", "items": _OBJECT}, unknownStreams=_NUMBER
    ),
    "PastState": _describe_resource({"rows": [_PAST], "erased": []}, rows=_ROWS, erased=_ROWS),
    "PastSearchResults": _describe_resource(
        {"model": "all-MiniLM-L6-v2", "value": [{**_PAST, "similarity": 0.76}], "erased": []},
        model=_TEXT,
        value=_ROWS,
        erased=_ROWS,
    ),
    "UsageRecords": _describe_resource(
        {
            "records": [
                {
                    "tenant": "acme",
                    "actor": "client/planner",
                    "action": "search",
                    "scope": {"agent": "planner", "invoker": "ada"},
                    "first": _AT,
                    "last": _AT,
                    "calls": 3,
                    "found": 12,
                }
            ],
            "total": 1,
        },
        records=_ROWS,
        total=_NUMBER,
    ),
    "Receipt": _describe_resource(
        {
            "id": "note-17",
            "command": "3aebeb15-d66e-597a-891d-05b6dc0b0e4e",
            "topic": "memory.commands",
            "partition": 0,
            "offset": 12,
            "slot": 758,
        },
        id=_TEXT,
        command=_TEXT,
        topic=_TEXT,
        partition=_NUMBER,
        offset=_NUMBER,
        slot=_NUMBER,
    ),
    "Receipts": {
        "anyOf": [
            {"$ref": "#/components/schemas/Receipt"},
            {
                "type": "object",
                "properties": {"items": {"type": "array", "items": {"$ref": "#/components/schemas/Receipt"}}},
            },
        ],
        "description": "a receipt, for a batch one each in `items`; with its `outcome`, as on its topic, where known",
    },
    "Spoken": _describe_resource({"jsonrpc": "2.0", "id": 1, "result": {}}, jsonrpc=_TEXT),
    "Resource": _describe_resource(
        {"resource": "https://a.example/mcp", "authorization_servers": ["https://id.example"], "scopes_supported": []},
        resource=_TEXT,
        authorization_servers=_TEXTS,
        scopes_supported=_TEXTS,
    ),
    "Version": _describe_resource({"versionString": "2.49.0"}, versionString=_TEXT),
    "Health": _describe_resource(
        {"status": "ready", "integrity": {"whole": "2026-11-18T12:26:40.123000Z"}}, status=_TEXT
    ),
    "Error": _describe_resource(
        {"error": {"code": "404", "message": "there is no memory with this id"}}, error=_OBJECT
    ),
    "Detail": _describe_resource(
        {"detail": "there is no session with this id"}, detail={"type": ["string", "array"], "items": _OBJECT}
    ),
}

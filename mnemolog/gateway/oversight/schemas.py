"""JSON schemas of these routes' responses, for the OpenAPI document."""

from __future__ import annotations

from typing import Any

_ID = "019a289c-2b46-7c5e-9d6c-0a1b2c3d4e5f"
_AT = "2026-12-18T09:41:12.000000Z"
_TYPES: dict[type, str] = {str: "string", int: "integer", dict: "object"}
_ERASED = {"id": _ID, "kind": "person", "time": _AT, "actor": "client/desk", "things": 12, "state": "gone"}
_ENTRY = {
    "stream": f"acme/memory/{_ID}",
    "version": 1,
    "what": "memory-updated",
    "position": "0:17",
    "time": _AT,
    "actor": "client/planner",
    "changes": [{"field": "content", "before": "Lives in Berlin.", "after": "Lives in Hamburg."}],
    "agentID": "planner",
    "invokerID": "ada",
}


def _infer_schema(**example: Any) -> dict[str, Any]:
    """Return the schema of an object like this example. None stands for an optional text."""
    properties: dict[str, Any] = {}
    for name, value in example.items():
        if isinstance(value, list):
            properties[name] = {"type": "array", "items": {"type": _TYPES[type(value[0])]}}
        else:
            properties[name] = {"type": ["string", "null"] if value is None else _TYPES[type(value)]}
    return {"type": "object", "properties": properties, "required": list(example), "examples": [example]}


OVERSIGHT = {
    "Changes": _infer_schema(entries=[_ENTRY], next=None, latest="141"),
    "Overview": _infer_schema(
        status="well",
        checks=[
            {"name": "search", "status": "well", "text": "searches are answered"},
            {"name": "integrity", "status": "well", "text": "log and views are whole", "whole": _AT},
        ],
        counts={"memories": 84, "messages": 20, "spaces": 0},
        nextSweep={"at": _AT, "memories": 0, "messages": 0},
    ),
    "Erasures": _infer_schema(
        waiting=[{"kind": "session", "count": 1, "since": _AT, "ends": _AT}], items=[_ERASED], next=None
    ),
    "ErasureProgress": _infer_schema(**_ERASED),
    "ErasureReceipt": _infer_schema(
        format="mnemolog/receipt/1",
        created=_AT,
        stream=f"acme/person/{_ID}",
        entry=None,
        erased=[{"version": 0, "ordinal": 4, "subject": _ID, "link": "9f…"}],
        erasures=[{"headers": {}, "value": "{}"}],
        links=["9f…", "3c…"],
        chain="3c…",
        slot={"slot": 7, "links": ["9f…"], "root": "5a…"},
        left={"log": 2, "commands": 0, "views": 0, "vectors": 0},
        partitions=[0, 3],
        remains=[{"place": "log", "amount": 2, "why": "values that are not…", "until": _AT, "partitions": [3]}],
        unseen=["vectors: an index cannot be opened"],
        not_covered="backups, exports…",
        key="c8ad…",
        signature="3274…",
    ),
    "Principals": _infer_schema(
        items=[
            {"actor": "client/planner", "user": None, "rights": ["program"], "created": _AT, "lastUsed": _AT},
        ]
    ),
}

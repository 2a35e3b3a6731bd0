"""The MCP tools, called over HTTP."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any

from bench.team.actions import look_up_ids
from bench.team.data import QUERY
from bench.team.steps import OWNER, Context, Request, Step, WrongResult

_MAX_BYTES = 100_000  # a result of 40,000 bytes is sent as text and as structured content


def call_tools(context: Context) -> Iterator[Step]:
    """Yield a call of each tool, with the largest `limit` or `budget` that its schema allows."""
    schemas: dict[str, Any] = {}

    def keep_schemas(response: Any) -> None:
        schemas.update({tool["name"]: tool["inputSchema"]["properties"] for tool in response["result"]["tools"]})

    yield _make_request("tools/list", {}, keep_schemas)
    for tool, arguments in (
        ("context", {"query": QUERY}),
        ("search_memories", {"query": QUERY}),
        ("search_messages", {"query": QUERY}),
        ("list_memories", {}),
        ("add_memory", {"text": "Prefers invoices by post."}),
        ("update_memory", {"id": context.memory, "text": "Prefers refunds by bank transfer."}),
        ("memory_history", {"id": context.memory}),
        ("delete_memory", {"id": context.memory}),
    ):
        fields = schemas.get(tool, {})
        sizes = {name: _find_maximum(fields[name]) for name in ("limit", "budget") if name in fields}
        parameters = {"name": tool, "arguments": {**arguments, **sizes}}
        yield _make_request("tools/call", parameters, _check_result, covers=[f"tool {tool}"])
    yield look_up_ids()


def _make_request(method: str, parameters: dict[str, Any], read: Any, covers: Sequence[str] = ()) -> Request:
    return Request(
        "POST /mcp",
        OWNER,
        body={"jsonrpc": "2.0", "id": 1, "method": method, "params": parameters},
        headers={"Accept": "application/json, text/event-stream"},
        label=parameters.get("name", method),
        max_bytes=_MAX_BYTES,
        read=read,
        covers=covers,
    )


def _find_maximum(schema: dict[str, Any]) -> int:
    return next(int(option["maximum"]) for option in (schema, *schema.get("anyOf", ())) if "maximum" in option)


def _check_result(response: Any) -> None:
    if "result" not in response or response["result"].get("isError"):
        raise WrongResult(response)

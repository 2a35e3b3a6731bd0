"""`/v1`: memories, messages and the retention policy, in the format of the SAP SDK.

1. Names are in camel case with a capital `ID`. Times are texts. Missing metadata is returned as `{}`.
2. An id is in brackets, quoted or not. An invalid id gets 404, never 400.
3. Lists are never shortened: `$top` may have any value. `@odata.count` is the total, before paging.
"""

from __future__ import annotations

import math
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import replace
from typing import Annotated, Any, Final, TypeVar

from pydantic import BaseModel, ConfigDict, Field
from starlette.responses import Response

from mnemolog.domain.aggregates import memory, message, policy
from mnemolog.domain.integrity import canonical_json
from mnemolog.domain.ports.queries import Filter, MemoryRow, MessageRow
from mnemolog.domain.ports.storage import Scope
from mnemolog.domain.values.errors import Unavailable, Unready
from mnemolog.domain.values.schema import Name
from mnemolog.domain.values.times import to_text
from mnemolog.gateway import parsing
from mnemolog.gateway.call import Call
from mnemolog.gateway.parsing import Shape, take, take_both
from mnemolog.gateway.responses import Problem, answer, nothing
from mnemolog.gateway.sap.odata import MEMORY_FIELDS, MESSAGE_FIELDS, parse_listing
from mnemolog.service.errors import Failure, missing


class SearchRequest(BaseModel):
    """What to search for, and in whose memories."""

    model_config = ConfigDict(frozen=True, strict=True)
    agent: Name
    invoker: Name
    query: Annotated[str, Field(min_length=5, max_length=5_000)]
    threshold: Annotated[float, Field(ge=0, le=1)] = 0.6
    top: Annotated[int, Field(ge=1, le=50)] = 10


_Row = TypeVar("_Row", MemoryRow, MessageRow)
_MEMORY: Final = "memory"
_MESSAGE: Final = "message"
_WHO = {"agentID": "agent", "invokerID": "invoker"}
OWNER = Shape(memory.Owner, _WHO)
NEW_MEMORY = Shape(memory.NewMemory, {"content": "content", "metadata": "metadata"})
MEMORY_CHANGE = Shape(memory.MemoryChange, {"content": "content", "metadata": "metadata"})
CONVERSATION = Shape(message.Conversation, {**_WHO, "messageGroup": "group"})
NEW_MESSAGE = Shape(message.NewMessage, {"role": "role", "content": "content", "metadata": "metadata"})
SEARCH = Shape(SearchRequest, {**_WHO, "query": "query", "threshold": "threshold", "top": "top"})
RETENTION = Shape(
    policy.RetentionChange,
    {"messageDays": "message_days", "memoryDays": "memory_days", "usageLogDays": "usage_log_days"},
)

# ---- memories --------------------------------------------------------------------------------------------------------


async def create_memory(call: Call) -> Response:
    """Add a memory."""
    owner, new = take_both(OWNER, NEW_MEMORY, await parsing.parse_body(call))
    call.principal.resolve_user(owner.invoker)
    accepted = await call.send(memory.AddMemory(target=owner, parts=(new,)), _MEMORY)
    return answer(await _memory(call, accepted.facts[0].subject), 201)


async def read_memory(call: Call) -> Response:
    """Show a memory."""
    found = await _memory(call, _id(call, _MEMORY))
    call.record_usage("read", 1, agent=found["agentID"], invoker=found["invokerID"])
    return answer(found)


async def update_memory(call: Call) -> Response:
    """Replace a memory's text or metadata. It must exist."""
    target = memory.MemoryTarget(memory=_id(call, _MEMORY))
    change = take(MEMORY_CHANGE, await parsing.parse_body(call))
    await call.check_change(_MEMORY, target.memory)
    await call.send(memory.UpdateMemory(target=target, parts=(change,)), _MEMORY)
    return answer(await _memory(call, target.memory))


async def delete_memory(call: Call) -> Response:
    """Erase a memory."""
    target = memory.MemoryTarget(memory=_id(call, _MEMORY))
    await call.check_change(_MEMORY, target.memory)
    await call.send(memory.DeleteMemory(target=target), _MEMORY)
    return nothing()


async def list_memories(call: Call) -> Response:
    """List memories by time of creation."""
    queries = call.ports.queries
    return await _listed(call, MEMORY_FIELDS, queries.memories, queries.count_memories, memory_of)


async def search_memories(call: Call) -> Response:
    """Search by meaning within the memories of one agent and invoker."""
    asked = take(SEARCH, await parsing.parse_body(call))
    if not call.principal.sees(asked.invoker):
        return answer({"value": []})  # the same answer as for a user without memories
    scope = Scope(call.principal.tenant, asked.agent, asked.invoker)
    try:
        found = await call.ports.search.search(scope, asked.query, asked.threshold, asked.top)
    except Unready as error:
        raise Problem(Failure.AWAY, f"search is not ready, see /health/ready: {error}") from None
    except Unavailable:
        detail = "the search index is away or has not come to the last change of this scope; search again shortly"
        raise Problem(Failure.AWAY, detail) from None
    call.record_usage("search", len(found), agent=asked.agent, invoker=asked.invoker, query=asked.query)
    return answer({"value": [{**memory_of(hit.memory), "similarity": hit.similarity} for hit in found]})


# ---- messages --------------------------------------------------------------------------------------------------------


async def create_message(call: Call) -> Response:
    """Add a message to its conversation."""
    conversation, new = take_both(CONVERSATION, NEW_MESSAGE, await parsing.parse_body(call))
    call.principal.resolve_user(conversation.invoker)
    accepted = await call.send(message.AddMessage(target=conversation, parts=(new,)), _MESSAGE)
    return answer(await _message(call, message.message_of(accepted.facts[0].subject)), 201)


async def read_message(call: Call) -> Response:
    """Show a message."""
    found = await _message(call, _id(call, _MESSAGE))
    call.record_usage("read", 1, agent=found["agentID"], invoker=found["invokerID"])
    return answer(found)


async def delete_message(call: Call) -> Response:
    """Erase a message."""
    target = message.MessageTarget(message=_id(call, _MESSAGE))
    await call.check_change(_MESSAGE, target.message)
    await call.send(message.DeleteMessage(target=target), _MESSAGE)
    return nothing()


async def list_messages(call: Call) -> Response:
    """List messages by time of creation."""
    queries = call.ports.queries
    return await _listed(call, MESSAGE_FIELDS, queries.messages, queries.count_messages, message_of)


# ---- the retention policy --------------------------------------------------------------------------------------------


async def read_retention(call: Call) -> Response:
    """Show the tenant's retention policy, which exists from the start."""
    return answer(await _retention(call))


async def update_retention(call: Call) -> Response:
    """Change the tenant's retention policy."""
    change = take(RETENTION, await parsing.parse_body(call))
    await call.send(policy.SetRetention(target=policy.Tenant(), parts=(change,)), "policy")
    return answer(await _retention(call))


# ---- rows on the wire ------------------------------------------------------------------------------------------------


def memory_of(row: MemoryRow) -> dict[str, Any]:
    """Return a memory in the form that the SDK expects."""
    return {
        "id": row["id"],
        "agentID": row["agent"],
        "invokerID": row["invoker"],
        "content": row["content"],
        "metadata": _metadata(row["metadata"]),
        "createTimestamp": to_text(row["created"]),
        "updateTimestamp": to_text(row["updated"]),
    }


def message_of(row: MessageRow) -> dict[str, Any]:
    """Return a message in the form that the SDK expects."""
    return {
        "id": row["id"],
        "agentID": row["agent"],
        "invokerID": row["invoker"],
        "messageGroup": row["group"],
        "role": row["role"],
        "content": row["content"],
        "metadata": _metadata(row["metadata"]),
        "createTimestamp": to_text(row["created"]),
    }


def _metadata(text: str | None) -> dict[str, Any]:
    return (canonical_json.reread(text) if text is not None else None) or {}


async def _listed(
    call: Call,
    fields: Mapping[str, str],
    listed: Callable[[str, Filter, int, int | None], Awaitable[Sequence[_Row]]],
    counted: Callable[[str, Filter], Awaitable[int]],
    shown: Callable[[_Row], dict[str, Any]],
) -> Response:
    """Answer a list, or a count if `$top=0`, and record it as such. If the filter matches nothing, nothing is read."""
    wanted, skip, top, count = parse_listing(parsing.query(call.request), fields)
    tenant, user = call.principal.tenant, call.principal.user
    if wanted is not None and user is not None:
        wanted = replace(wanted, invoker=user) if wanted.invoker in {None, user} else None
    rows = await listed(tenant, wanted, skip, top) if wanted and top != 0 else []
    total = None
    if count and wanted and top != 0 and len(rows) < (top or math.inf) and (rows or not skip):
        total = skip + len(rows)  # the list ends here; a new count could differ by now
    elif count:
        total = await counted(tenant, wanted) if wanted else 0
    if wanted is not None:
        only = total if top == 0 else None
        found = len(rows) if only is None else only
        call.record_usage("list" if only is None else "count", found, agent=wanted.agent, invoker=wanted.invoker)
    items = [shown(row) for row in rows]
    return answer({"value": items} if total is None else {"@odata.count": total, "value": items})


def _id(call: Call, noun: str) -> str:
    text: str = call.request.path_params["id"]
    quoted = len(text) > 1 and text[0] == text[-1] == "'"
    return parsing.known(text[1:-1] if quoted else text, noun)


async def _memory(call: Call, identifier: str) -> dict[str, Any]:
    row = await call.ports.queries.memory(call.principal.tenant, identifier)
    if row is None:
        raise missing(_MEMORY)
    call.principal.require_access(row["invoker"], _MEMORY)
    return memory_of(row)


async def _message(call: Call, identifier: str) -> dict[str, Any]:
    row = await call.ports.queries.message(call.principal.tenant, identifier)
    if row is None:
        raise missing(_MESSAGE)
    call.principal.require_access(row["invoker"], _MESSAGE)
    return message_of(row)


async def _retention(call: Call) -> dict[str, Any]:
    row = await call.ports.queries.policy(call.principal.tenant)
    times = {"createTimestamp": row["created"], "updateTimestamp": row["updated"]}
    return {
        "id": 1,
        "messageDays": row["message_days"],
        "memoryDays": row["memory_days"],
        "usageLogDays": row["usage_log_days"],
        **{name: None if at is None else to_text(at) for name, at in times.items()},
    }

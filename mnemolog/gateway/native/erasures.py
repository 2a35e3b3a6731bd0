"""Erase data over HTTP, preview erasures and retention policies, and complete due extractions of memories.

1. A person's credential can erase this person's data, a program's anybody's, an eraser's the whole tenant.
2. All data is hidden before the response is sent. Large amounts are then erased in steps. A preview only counts.
3. An agent handles due extractions: it lists the sessions, reads their events, writes memories, and reports back.
"""

from __future__ import annotations

from typing import Literal

from pydantic import BaseModel, ConfigDict
from starlette.responses import Response

from mnemolog.domain.aggregates import memory
from mnemolog.domain.aggregates.maintenance import CompleteExtraction, ExtractedTarget
from mnemolog.domain.erasure.owner import EraseOwner
from mnemolog.domain.erasure.ranges import Erase, ThingTarget
from mnemolog.domain.ports.queries import Filter
from mnemolog.domain.ports.retention import Category
from mnemolog.domain.ports.usage import UsageWanted, ended_before
from mnemolog.domain.values.schema import Id, Name, sent
from mnemolog.domain.values.streams import own_id
from mnemolog.domain.values.times import DAY, to_text
from mnemolog.gateway import parsing
from mnemolog.gateway.call import Call
from mnemolog.gateway.datarobot.common import SESSION, listed, paging, readable_space, session_target, space_id
from mnemolog.gateway.datarobot.sessions import session_of
from mnemolog.gateway.operations import Operation, Parameter, int_schema
from mnemolog.gateway.parsing import Shape, schema_of, take
from mnemolog.gateway.responses import Problem, answer, nothing
from mnemolog.gateway.sap.handlers import RETENTION
from mnemolog.service.errors import Failure, invalid
from mnemolog.service.ownership import normalize_id

_MANY = {"memory": "memories", "message": "messages", "session": "sessions", "space": "spaces"}
_CATEGORIES: tuple[tuple[Category, str], ...] = (("memories", "memory_days"), ("messages", "message_days"))


class ErasureRequest(BaseModel):
    """What to erase: a thing by its id, all data of an agent and invoker, or all of the tenant."""

    model_config = ConfigDict(frozen=True, strict=True)
    kind: Literal["memory", "message", "session", "space", "owner", "tenant"]
    id: Id | None = None
    agent: Name | None = None
    invoker: Name | None = None


ERASURE = Shape(ErasureRequest, {"kind": "kind", "id": "id", "agentID": "agent", "invokerID": "invoker"})


async def preview(call: Call) -> Response:
    """Count what a policy would delete if the sweep ran now. Missing fields keep the current setting."""
    wanted = take(RETENTION, await parsing.parse_body(call)).model_dump(exclude_unset=True)
    tenant, now = call.principal.tenant, call.ports.clock()
    known = dict(await call.ports.queries.policy(tenant))
    counts: dict[str, int | str] = {"asOf": to_text(now)}
    for category, field in _CATEGORIES:
        days = wanted.get(field, known[field])
        cutoff = None if days is None else max(0, now - days * DAY)
        counts[category] = 0 if cutoff is None else await call.ports.queries.older(tenant, category, cutoff)
    days = wanted.get("usage_log_days", known["usage_log_days"])
    counts["usageLogs"] = 0
    if days is not None and call.gateway.usage is not None:
        old = UsageWanted(tenant, before=min(max(0, now - days * DAY), ended_before(now)))
        counts["usageLogs"], _ = await call.gateway.usage(old, 1)
    call.record_usage("count", sum(count for count in counts.values() if isinstance(count, int)))
    return answer(counts)


async def preview_erasure(call: Call) -> Response:
    """Count what an erasure would delete now, without deleting it."""
    asked = await _named(call)
    tenant, queries = call.principal.tenant, call.ports.queries
    counts: dict[str, int | str] = {"kind": asked.kind, "asOf": to_text(call.ports.clock())}
    match asked.kind:
        case "memory" | "message" | "session" | "space" as kind:
            counts[_MANY[kind]] = int(await queries.live(tenant, kind, asked.id or ""))
        case "owner" | "tenant" as kind:
            wanted = Filter(asked.agent, asked.invoker)
            counts["memories"] = await queries.count_memories(tenant, wanted)
            counts["messages"] = await queries.count_messages(tenant, wanted)
            counts["spaces"] = await queries.count_spaces(tenant) if kind == "tenant" else 0
            counts["usageLogs"] = 0
            if call.gateway.usage is not None:
                counts["usageLogs"], _ = await call.gateway.usage(UsageWanted(tenant, asked.agent, asked.invoker), 1)
    found = sum(count for count in counts.values() if isinstance(count, int))
    stream = None if asked.id is None else f"{asked.kind}/{asked.id}"
    call.record_usage("count", found, agent=asked.agent, invoker=asked.invoker, stream=stream)
    return answer(counts)


async def erase(call: Call) -> Response:
    """Hide data at once and erase it, now or in steps."""
    match await _named(call):
        case ErasureRequest(kind="tenant"):
            return await _whole(call)
        case ErasureRequest(kind="owner", agent=str() as agent, invoker=str() as invoker):
            owner = memory.Owner(agent=agent, invoker=invoker)
            accepted = await call.send(EraseOwner(target=owner), "owner")
            return answer({"kind": "owner", "id": own_id(accepted.facts[0].stream)}, 202)
        case ErasureRequest(kind=kind, id=named):
            identifier = normalize_id(named or "", kind)
            await call.send(Erase(target=ThingTarget.model_validate({"kind": kind, "id": identifier})), kind)
            return answer({"kind": kind, "id": identifier}, 202)


async def _named(call: Call) -> ErasureRequest:
    """Return what to erase. Raises Problem if that is ambiguous, or the caller may not erase it."""
    asked = take(ERASURE, await parsing.parse_body(call))
    has_id, agent, invoker = asked.id is not None, asked.agent is not None, asked.invoker is not None
    if asked.kind == "tenant" and (has_id or agent or invoker):
        message = "all of the tenant has neither an id nor an agentID or invokerID"
        raise invalid(message, "body", "kind")
    if asked.kind == "owner" and (has_id or not agent or not invoker):
        message = "an owner is an agentID and an invokerID, and has no id"
        raise invalid(message, "body", "agentID")
    if asked.kind not in {"owner", "tenant"} and (not has_id or agent or invoker):
        message = "what is not an owner is named by its id alone"
        raise invalid(message, "body", "id")
    if asked.kind == "tenant":
        call.principal.require_right("eraser")
        return asked
    call.principal.require_right("person", "program")
    if asked.kind == "owner":
        call.principal.resolve_user(asked.invoker)
    else:
        await call.check_change(asked.kind, asked.id or "")
    return asked


async def _whole(call: Call) -> Response:
    """Hide all data of the tenant, as far as possible within a request. The answer says whether that was all."""
    if call.ports.erase_tenant is None:
        raise Problem(Failure.AWAY, "this server cannot erase a tenant; the command line can")
    hidden = await call.ports.erase_tenant(call.principal.tenant, call.principal.actor)
    counts = {"owners": hidden.owners, "spaces": hidden.spaces, "hiddenBefore": hidden.hidden_before}
    return answer({"kind": "tenant", "id": call.principal.tenant, **counts, "done": hidden.done}, 202)


async def extractions(call: Call) -> Response:
    """List the sessions of a memory space whose memories are due for extraction, the longest due first."""
    page = paging(parsing.query(call.request))
    space = await readable_space(call, space_id(call))
    rows, total = await call.ports.queries.extractions(call.principal.tenant, space["id"], page.offset, page.limit)
    call.record_usage("list", len(rows), stream=f"space/{space['id']}")
    return listed([session_of(row) for row in rows], page, total)


async def complete(call: Call) -> Response:
    """Record that the memories of a session have been extracted. By default, this hides the session."""
    await call.send(CompleteExtraction(target=ExtractedTarget(**sent(await session_target(call)))), SESSION)
    return nothing()


FORGETTING = (
    Operation(
        method="POST",
        path="/v1/admin/retentionConfig/preview",
        operation_id="forgetting_preview",
        rights=("admin",),
        handle=preview,
        tag="Retention",
        summary="Count what a retention policy would delete, before it is set",
        entrance="client",
        effect="read",
        body=schema_of(RETENTION),
        example={"messageDays": 30, "memoryDays": None},
        answer="RetentionPreview",
        errors=(400, 403),
    ),
    Operation(
        method="POST",
        path="/v1/admin/erasures/preview",
        operation_id="forgetting_preview_erasure",
        rights=("person", "program", "eraser"),
        handle=preview_erasure,
        tag="Retention",
        summary="Count what an erasure would take, before it is asked for",
        entrance="client",
        effect="read",
        body=schema_of(ERASURE),
        example={"kind": "owner", "agentID": "planner", "invokerID": "ada"},
        answer="ErasurePreview",
        errors=(400, 403),
    ),
    Operation(
        method="POST",
        path="/v1/admin/erasures",
        operation_id="forgetting_erase",
        rights=("person", "program", "eraser"),
        handle=erase,
        tag="Retention",
        summary="Erase a memory, message, session or space, all of an agent and invoker, or of the tenant, at once",
        entrance="client",
        effect="write",
        status=202,
        body=schema_of(ERASURE),
        example={"kind": "owner", "agentID": "planner", "invokerID": "ada"},
        answer="Erasure",
        errors=(400, 403, 404),
    ),
    Operation(
        method="GET",
        path="/api/v2/memory/{space}/extractions/",
        operation_id="forgetting_extractions",
        handle=extractions,
        tag="Sessions",
        summary="List the sessions whose memories are to be extracted",
        entrance="token",
        effect="read",
        answer="Sessions",
        parameters=(
            Parameter("offset", "how many to skip", int_schema(0, default=0)),
            Parameter("limit", "how many at most", int_schema(1, 100, 100)),
        ),
        errors=(404, 422),
    ),
    Operation(
        method="POST",
        path="/api/v2/memory/{space}/sessions/{session}/extraction/",
        operation_id="forgetting_complete",
        handle=complete,
        tag="Sessions",
        summary="Say that a session's memories have been extracted",
        entrance="token",
        effect="write",
        status=204,
        errors=(404,),
    ),
)

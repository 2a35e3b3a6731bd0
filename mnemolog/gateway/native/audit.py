"""`/audit/…`: questions about the past of the caller's tenant. They need the right `auditor`.

1. The usage log also records these questions.
2. If a client accepts `application/x-ndjson`, it gets lines `{"progress": …}` while it waits. The last line is
   `{"result": …}`, or `{"error": …}` if the question is invalid.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from typing import Annotated

from pydantic import BaseModel, ConfigDict, Field
from starlette.responses import Response, StreamingResponse

from mnemolog.domain.integrity import canonical_json
from mnemolog.domain.ports.audit import AuditQuestion, Audits, InvalidQuestion, OnProgress, ignore_progress
from mnemolog.domain.ports.storage import Scope
from mnemolog.domain.ports.usage import UsageFilter
from mnemolog.domain.values.outcomes import Reason
from mnemolog.domain.values.schema import Json, Name
from mnemolog.domain.values.times import from_text
from mnemolog.gateway import parsing
from mnemolog.gateway.call import Call
from mnemolog.gateway.operations import Operation, Parameter, int_schema
from mnemolog.gateway.parsing import Shape, schema_of, take
from mnemolog.gateway.responses import Problem, answer
from mnemolog.service.errors import Failure, invalid


class PastSearch(BaseModel):
    """What to search for, in whose memories, and at what time in the past."""

    model_config = ConfigDict(frozen=True, strict=True)
    agent: Name
    invoker: Name
    query: Annotated[str, Field(min_length=1, max_length=5_000)]
    as_of: str
    threshold: Annotated[float, Field(ge=0, le=1)] = 0.6
    top: Annotated[int, Field(ge=1, le=50)] = 10


PAST_SEARCH = Shape(
    PastSearch,
    {
        "agentID": "agent",
        "invokerID": "invoker",
        "query": "query",
        "asOf": "as_of",
        "threshold": "threshold",
        "top": "top",
    },
)

USAGE_LIMIT = 1_000
USAGE_MOST = 10_000
LINES = "application/x-ndjson"
Find = Callable[[Audits, OnProgress], Awaitable[Json]]


async def show_history(call: Call) -> Response:
    """Return the changes to a stream, to an owner's streams, or by a command."""
    question = _parse_question(call)

    async def find(audits: Audits, on_progress: OnProgress) -> Json:
        found = await audits.history(question, on_progress)
        _record_usage(call, question, len(found["entries"]))
        return found

    return await _run_audit(call, find)


async def show_state(call: Call) -> Response:
    """Return the past state of a stream, of an owner or of the whole tenant."""
    as_of = parsing.get_last_value(parsing.query(call.request), "asOf")
    if as_of is None:
        message = "say as of when"
        raise invalid(message, "query", "asOf")
    question = _parse_question(call)

    async def find(audits: Audits, on_progress: OnProgress) -> Json:
        found = await audits.state(question, as_of, on_progress)
        _record_usage(call, question, len(found["rows"]))
        return found

    return await _run_audit(call, find)


async def search_past(call: Call) -> Response:
    """Search an owner's memories as they were at a time in the past."""
    asked = take(PAST_SEARCH, await parsing.parse_body(call))
    scope = Scope(call.principal.tenant, asked.agent, asked.invoker)

    async def find(audits: Audits, on_progress: OnProgress) -> Json:
        found = await audits.search(scope, asked.query, asked.threshold, asked.top, asked.as_of, on_progress)
        call.record_usage("audit", len(found["value"]), agent=asked.agent, invoker=asked.invoker, query=asked.query)
        return found

    return await _run_audit(call, find)


async def show_usage(call: Call) -> Response:
    """Return who read what, when and how often: the newest records, and their total number."""
    if call.gateway.usage is None:
        raise Problem(Failure.AWAY, "this server keeps no usage log")
    asked = parsing.query(call.request)
    limit = parsing.parse_int(asked, "limit", least=1, most=USAGE_MOST)
    wanted = UsageFilter(
        call.principal.tenant,
        parsing.get_last_value(asked, "agentID"),
        parsing.get_last_value(asked, "invokerID"),
        parsing.get_last_value(asked, "stream"),
        parsing.get_last_value(asked, "actor"),
        _parse_time(asked, "since"),
        _parse_time(asked, "before"),
    )
    total, records = await call.gateway.usage(wanted, USAGE_LIMIT if limit is None else limit)
    call.record_usage("audit", len(records), agent=wanted.agent, invoker=wanted.invoker, stream=wanted.stream)
    return answer({"records": [record.to_json() for record in records], "total": total})


def _parse_question(call: Call) -> AuditQuestion:
    asked = parsing.query(call.request)
    names = {"stream": "stream", "agentID": "agent", "invokerID": "invoker", "command": "command"}
    return AuditQuestion(
        call.principal.tenant, **{name: parsing.get_last_value(asked, wire) for wire, name in names.items()}
    )


def _record_usage(call: Call, question: AuditQuestion, found: int) -> None:
    stream = question.stream if question.command is None else f"command/{question.command}"
    call.record_usage("audit", found, agent=question.agent, invoker=question.invoker, stream=stream)


def _parse_time(asked: dict[str, list[str]], name: str) -> int | None:
    text = parsing.get_last_value(asked, name)
    try:
        return None if text is None else from_text(text)
    except (ValueError, OverflowError):
        message = "must be an ISO-8601 time"
        raise invalid(message, "query", name) from None


async def _run_audit(call: Call, find: Find) -> Response:
    audits = call.ports.audits
    if audits is None:
        raise Problem(Failure.AWAY, "this server answers no audits")
    if LINES in call.request.headers.get("accept", ""):
        return StreamingResponse(_stream_progress(audits, find), media_type=LINES)
    try:
        return answer(await find(audits, ignore_progress))
    except InvalidQuestion as error:
        raise Problem(Reason.INVALID, str(error)) from None


async def _stream_progress(audits: Audits, find: Find) -> AsyncIterator[bytes]:
    """Yield lines: the progress, which the audit's thread reports, then the result."""
    loop, said = asyncio.get_running_loop(), asyncio.Queue[Json | None]()

    def report_progress(what: str, done: int, whole: int) -> None:
        if what != "embedding" and whole:  # not the number of facts: it would reveal other tenants'
            done, whole = 100 * done // whole, 100
        progress = {"what": what, "done": done, "of": whole or None}
        loop.call_soon_threadsafe(said.put_nowait, {"progress": progress})

    finding = asyncio.ensure_future(find(audits, report_progress))
    finding.add_done_callback(lambda _: said.put_nowait(None))
    try:
        while (line := await said.get()) is not None:
            yield canonical_json.dumps(line) + b"\n"
        try:
            last = {"result": finding.result()}
        except InvalidQuestion as error:
            last = {"error": {"code": "400", "message": str(error)}}
        yield canonical_json.dumps(last) + b"\n"
    finally:
        finding.cancel()


_TEXT = {"type": "string"}
_ABOUT = (
    Parameter("stream", "a stream's name, or the id of a memory, session, space, message or group", _TEXT),
    Parameter("agentID", "an owner's agent, with invokerID", _TEXT),
    Parameter("invokerID", "an owner's invoker, with agentID", _TEXT),
)

AUDIT = (
    Operation(
        method="GET",
        path="/audit/history",
        operation_id="audit_show_history",
        rights=("auditor",),
        handle=show_history,
        tag="Audit",
        summary="What happened to a stream, to an owner's, or by a command: when, who, what changed",
        entrance="either",
        effect="none",
        answer="History",
        parameters=(*_ABOUT, Parameter("command", "the id of a command", _TEXT)),
        errors=(400, 403),
    ),
    Operation(
        method="GET",
        path="/audit/state",
        operation_id="audit_show_state",
        rights=("auditor",),
        handle=show_state,
        tag="Audit",
        summary="A stream, an owner's or all of the tenant's state as it was, and what was erased since",
        entrance="either",
        effect="none",
        answer="PastState",
        parameters=(Parameter("asOf", "an ISO-8601 time, or a position as histories show it", _TEXT), *_ABOUT),
        errors=(400, 403),
    ),
    Operation(
        method="POST",
        path="/audit/search",
        operation_id="audit_search_past",
        rights=("auditor",),
        handle=search_past,
        tag="Audit",
        summary="Search by meaning within one agent and invoker as it was, and what was erased since",
        entrance="either",
        effect="none",
        body=schema_of(PAST_SEARCH),
        example={
            "agentID": "planner",
            "invokerID": "ada",
            "query": "display preferences",
            "asOf": "2026-11-18T12:00:00Z",
            "threshold": 0.3,
        },
        answer="PastSearchResults",
        errors=(400, 403),
    ),
    Operation(
        method="GET",
        path="/audit/usage",
        operation_id="audit_show_usage",
        rights=("auditor",),
        handle=show_usage,
        tag="Audit",
        summary="Who read what, when and how often: records of an hour each, the newest in order of time",
        entrance="either",
        effect="none",
        answer="UsageRecords",
        parameters=(
            *_ABOUT,
            Parameter("actor", "a principal, such as client/planner", _TEXT),
            Parameter("since", "only records that began at this time or later", _TEXT),
            Parameter("before", "only records that began before this time", _TEXT),
            Parameter("limit", "how many at most", int_schema(1, USAGE_MOST, USAGE_LIMIT)),
        ),
        errors=(400, 403),
    ),
)

"""`/memories`: add, read, change, erase, list and search memories, from any programming language.

1. Names are in snake case. Times are ISO-8601 texts. Missing metadata is returned as `{}`.
2. `user` is the person whom a memory is about, `agent` the agent that keeps it. A person's credential may omit the
   user, and cannot see other users' memories: their ids seem not to exist.
3. A `key` is the caller's own name for a memory. A write with the same key replaces it. `expected` is the version that
   the caller has read, 0 for none. If it has changed since, the response is 409 and nothing is written.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from typing import Annotated, Any

from pydantic import BaseModel, ConfigDict, Field
from starlette.responses import Response

from mnemolog.domain.aggregates import memory
from mnemolog.domain.integrity import canonical_json
from mnemolog.domain.ports.audit import AuditQuestion, NotAsked
from mnemolog.domain.ports.queries import Filter, MemoryRow
from mnemolog.domain.ports.search import Mode, SearchAnswer, SearchQuestion
from mnemolog.domain.ports.storage import NOT_LOADED, Scope
from mnemolog.domain.values.errors import Unavailable
from mnemolog.domain.values.outcomes import Reason
from mnemolog.domain.values.schema import Json, Name
from mnemolog.domain.values.times import to_text
from mnemolog.gateway import parsing
from mnemolog.gateway.call import Call
from mnemolog.gateway.native.owners import (
    AGENT,
    LIMIT,
    MOST,
    body_of,
    condition,
    metadata_of,
    page_of,
    paged,
    time_of,
    told,
    user_of,
)
from mnemolog.gateway.operations import Operation, Parameter, int_schema
from mnemolog.gateway.parsing import Shape, schema_of, take, take_both
from mnemolog.gateway.responses import Problem, answer, nothing
from mnemolog.service.errors import Failure, invalid, missing


class MemorySearch(BaseModel):
    """What to search for, and in whose memories. `as_of` searches them as they were at that time.

    The search waits for memories that are not in the index yet. If that takes too long, it counts them as missing; a
    `strict` search is refused instead. If `strict` is false, it hardly waits.
    """

    model_config = ConfigDict(frozen=True, strict=True)
    agent: Name
    user: Name
    query: Annotated[str, Field(min_length=1, max_length=5_000)]
    limit: Annotated[int, Field(ge=1, le=100)] = 10
    threshold: Annotated[float, Field(ge=0, le=1)] | None = None
    where: Json | None = None
    mode: Mode = "both"
    strict: bool | None = None
    as_of: str | None = None


NOUN = "memory"
_OWNER = {"user": "invoker", "agent": "agent"}
_SEEN = {"expected": "expected"}
OWNER = Shape(memory.Owner, _OWNER)
KEYED = Shape(memory.Keyed, {**_OWNER, "key": "key", **_SEEN})
NEW = Shape(memory.NewMemory, {"text": "content", "metadata": "metadata", "created": "created"})
CHANGE = Shape(memory.MemoryChange, {"text": "content", "metadata": "metadata"})
TARGET = Shape(memory.MemoryTarget, {"memory": "memory", **_SEEN})
SEARCH = Shape(MemorySearch, {name: name for name in MemorySearch.model_fields})


async def add(call: Call) -> Response:
    """Add a memory, or replace the one with the same key."""
    accepted = await call.send(adding(await told(call, [*KEYED.names, *NEW.names]), "body"), NOUN)
    landed = accepted.facts[0]
    return answer(await current_entry(call, landed.subject), 200 if landed.version else 201)


def adding(said: dict[str, Any], *at: str | int) -> memory.PutMemory | memory.AddMemory:
    """Return the command that adds a memory. Raises Problem; `at` is its place in the request."""
    if "key" in said:
        keyed, new = take_both(KEYED, NEW, said, *at)
        return memory.PutMemory(target=keyed, parts=(new,))
    if "expected" in said:
        message = "is for memories with a key: give one, or change the memory by its id"
        raise invalid(message, *at, "expected")
    owner, new = take_both(OWNER, NEW, said, *at)
    return memory.AddMemory(target=owner, parts=(new,))


async def current_entry(call: Call, identifier: str) -> dict[str, Any]:
    """Return a memory as it is now. Raises Problem if it is gone."""
    return entry_of(await _row(call, identifier))


async def read(call: Call) -> Response:
    """Show a memory."""
    row = await _row(call, _id(call))
    call.record_usage("read", 1, agent=row["agent"], invoker=row["invoker"])
    return answer(entry_of(row))


async def change(call: Call) -> Response:
    """Replace a memory's text or metadata."""
    said = await told(call, [*CHANGE.names, *_SEEN])
    said["memory"] = (await _row(call, _id(call)))["id"]
    target, new = take_both(TARGET, CHANGE, said)
    await call.send(memory.UpdateMemory(target=target, parts=(new,)), NOUN)
    return answer(await current_entry(call, target.memory))


async def delete(call: Call) -> Response:
    """Erase a memory."""
    identifier = _id(call)
    row = await call.ports.queries.memory(call.principal.tenant, identifier)
    if row is not None:  # if it is gone, the command answers, so that repeats get the same answer
        call.principal.require_access(row["invoker"], NOUN)
    elif call.principal.user is not None:
        raise missing(NOUN)
    await call.send(memory.DeleteMemory(target=memory.MemoryTarget(memory=identifier)), NOUN)
    return nothing()


async def page(call: Call) -> Response:
    """List memories by time of creation."""
    asked = parsing.query(call.request)
    limit, after = page_of(asked)
    user = parsing.last(asked, "user")
    if user is not None or call.principal.user is not None:
        user = user_of(call, user, "query")
    where = parsing.last(asked, "where")
    wanted = Filter(
        agent=parsing.last(asked, "agent"),
        invoker=user,
        key=parsing.last(asked, "key"),
        where=None if where is None else condition(_json(where), "query"),
    )
    rows = await call.ports.queries.memories(call.principal.tenant, wanted, 0, limit + 1, after)
    call.record_usage("list", min(len(rows), limit), agent=wanted.agent, invoker=wanted.invoker)
    return answer(paged(rows, limit, [entry_of(row) for row in rows]))


def _json(text: str) -> object:
    try:
        return canonical_json.loads(text.encode())
    except ValueError:
        message = 'must be a JSON object, such as {"topic": "ui"}'
        raise invalid(message, "query", "where") from None


async def search(call: Call) -> Response:
    """Search the memories that an agent keeps about a user, best first."""
    asked = take(SEARCH, await told(call, list(SEARCH.names)))
    scope = Scope(call.principal.tenant, asked.agent, asked.user)
    if asked.as_of is not None:
        return await _past(call, scope, asked, asked.as_of)
    found = await _found(call, scope, asked)
    call.record_usage("search", len(found.hits), agent=asked.agent, invoker=asked.user, query=asked.query)
    hits = [{**entry_of(hit.memory), "score": hit.score, "similarity": hit.similarity} for hit in found.hits]
    return answer({"items": hits, "missing": found.waiting})


async def _found(call: Call, scope: Scope, asked: MemorySearch) -> SearchAnswer:
    """Return the hits. Raises Problem if search is unavailable, or if a strict search cannot cover all memories."""
    if asked.mode == "words" and asked.threshold is not None:
        message = "is a least similarity, which a search by words alone does not know: leave one of them"
        raise invalid(message, "body", "threshold")
    where = condition(asked.where, "body")
    question = SearchQuestion(
        asked.query, asked.mode, where, asked.threshold, asked.limit, strict=asked.strict is not False
    )
    try:
        return await call.ports.search.find(scope, question)
    except (Unavailable, TimeoutError):
        reasons = await call.ports.ready()
    if asked.strict is None and "search" not in reasons:
        return await call.ports.search.find(scope, replace(question, strict=False))
    detail = "the search index has not come to the last change of these memories yet"
    detail = reasons.get("search", detail)
    if detail.startswith(NOT_LOADED):  # clients that wait for a while need not begin to
        raise Problem(Failure.AWAY, detail, headers={"retry-after": "3600"})
    detail += "; search again shortly, or for words only"
    raise Problem(Failure.AWAY, detail, headers={"retry-after": "1"})


async def _past(call: Call, scope: Scope, asked: MemorySearch, as_of: str) -> Response:
    """Search memories as they were in the past, by meaning. Memories erased since are missing."""
    if asked.where is not None or asked.mode == "words":
        message = "is a search by meaning in all memories of that time: leave out `where` and `mode`"
        raise invalid(message, "body", "as_of")
    try:
        found = await call.ports.audits.search(scope, asked.query, asked.threshold or 0.0, asked.limit, as_of)
    except NotAsked as error:
        raise Problem(Reason.INVALID, str(error).replace("asOf", "as_of")) from None
    call.record_usage("audit", len(found["value"]), agent=asked.agent, invoker=asked.user, query=asked.query)
    return answer({"items": [_then(row) for row in found["value"]], "missing": 0})


def _then(row: dict[str, Any]) -> dict[str, Any]:
    """Return a past memory in the form of a hit."""
    fields = {name: row.get(name) for name in ("id", "agent", "key", "created", "updated", "version")}
    similar = {"score": row["similarity"], "similarity": row["similarity"]}
    return {**fields, "user": row["invoker"], "text": row["content"], "metadata": row.get("metadata") or {}, **similar}


async def history(call: Call) -> Response:
    """Return all versions of a memory, oldest first: time, author and text."""
    row = await _row(call, _id(call))
    found = await call.ports.audits.history(AuditQuestion(call.principal.tenant, stream=row["id"]))
    call.record_usage("audit", len(found["entries"]), agent=row["agent"], invoker=row["invoker"], stream=row["id"])
    text, items = "", []
    for one in found["entries"]:
        changes = [{**change, "field": _said(change["field"])} for change in one["changes"]]
        text = next((change["after"] for change in changes if change["field"] == "text"), text)
        about = {"version": one["version"] + 1, "time": one["time"], "actor": one["actor"]}
        items.append({**about, "text": text, "changes": changes})
    return answer({"items": items})


def _said(field: str) -> str:
    return {"content": "text", "invoker": "user"}.get(field, field)


def entry_of(row: MemoryRow) -> dict[str, Any]:
    """Return a memory as it appears in responses."""
    return {
        "id": row["id"],
        "text": row["content"],
        "user": row["invoker"],
        "agent": row["agent"],
        "key": row.get("key"),
        "metadata": metadata_of(row["metadata"]),
        "created": time_of(row, "known"),
        "updated": to_text(row["updated"]),
        "version": _version(row),
    }


def _version(row: Mapping[str, Any]) -> int:
    """Return the number of facts about a memory. The newest may have changed its text or only its metadata."""
    return int(max(row["text_version"], row.get("touched", 0))) + 1


def _id(call: Call) -> str:
    return parsing.known(call.request.path_params["id"], NOUN)


async def _row(call: Call, identifier: str) -> MemoryRow:
    row = await call.ports.queries.memory(call.principal.tenant, identifier)
    if row is None:
        raise missing(NOUN)
    call.principal.require_access(row["invoker"], NOUN)
    return row


_TEXT = {"type": "string"}
_EXAMPLE = {"text": "Ann prefers dark mode.", "user": "ann", "key": "display", "metadata": {"topic": "ui"}}


def _operation(method: str, path: str, handle: Any, summary: str, **more: Any) -> Operation:
    return Operation(
        method=method,
        path=path,
        operation_id=f"memories_{handle.__name__}",
        handle=handle,
        tag="Memories",
        summary=summary,
        entrance="either",
        **more,
    )


MEMORIES = (
    _operation(
        "POST",
        "/memories",
        add,
        "Keep a text; under a key, in place of what is there (200)",
        effect="write",
        status=201,
        also=(200,),
        body=body_of(KEYED, NEW, optional=("key",)),
        example=_EXAMPLE,
        answer="Entry",
        errors=(400, 403, 409),
    ),
    _operation(
        "GET",
        "/memories",
        page,
        "List memories by time of creation",
        effect="read",
        parameters=(
            Parameter("user", "whose memories", _TEXT),
            Parameter("agent", "kept by which agent", _TEXT),
            Parameter("key", "the caller's own name for it", _TEXT),
            Parameter("where", 'what the metadata must say, in JSON: `{"topic": "ui"}`', _TEXT),
            Parameter("limit", "how many at most", int_schema(1, MOST, LIMIT)),
            Parameter("after", "`next` of the previous page", _TEXT),
        ),
        answer="Entries",
        errors=(400, 403),
    ),
    _operation(
        "POST",
        "/memories/search",
        search,
        "Search the memories that an agent keeps of a user",
        effect="read",
        body=body_of(SEARCH),
        example={"query": "display preferences", "user": "ann", "agent": AGENT, "limit": 3},
        answer="Hits",
        errors=(400, 403),
    ),
    _operation("GET", "/memories/{id}", read, "Show a memory", effect="read", answer="Entry", errors=(404,)),
    _operation(
        "PATCH",
        "/memories/{id}",
        change,
        "Replace a memory's text or metadata",
        effect="write",
        body=schema_of(CHANGE, Shape(memory.MemoryTarget, _SEEN)),
        example={"text": "Ann prefers light mode.", "expected": 1},
        answer="Entry",
        errors=(400, 404, 409),
    ),
    _operation("DELETE", "/memories/{id}", delete, "Erase a memory", effect="write", status=204, errors=(404,)),
    _operation(
        "GET",
        "/memories/{id}/history",
        history,
        "Show every version of a memory: when, by whom, what it said",
        effect="read",
        answer="Versions",
        errors=(404,),
    ),
)

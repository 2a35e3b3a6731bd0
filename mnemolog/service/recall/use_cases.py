"""Search a person's conversations, and gather the context for a turn. Neither writes a fact."""

from __future__ import annotations

import asyncio
import logging
import math
from collections.abc import Mapping, Sequence
from dataclasses import replace
from operator import attrgetter
from typing import cast

from mnemolog.domain.aggregates.message import GIVEN_LIMIT
from mnemolog.domain.ports.queries import Filter, MemoryRow, MessageRow, get_version
from mnemolog.domain.ports.search import MessageAnswer, MessageQuestion, RankedMessage, SearchAnswer
from mnemolog.domain.ports.storage import NOT_LOADED, Scope
from mnemolog.domain.speech import extract_speech, strip_machinery
from mnemolog.domain.values.errors import Unready
from mnemolog.domain.values.times import to_text
from mnemolog.projections.recall.context import Block, Candidates, ContextLine, pack_context
from mnemolog.projections.recall.memory_ranking import date_memory
from mnemolog.projections.recall.query import keep_ends
from mnemolog.projections.recall.wording import Turn, continue_request, may_continue
from mnemolog.service.context import Context
from mnemolog.service.conversations.models import Role
from mnemolog.service.errors import Failure, ServiceError
from mnemolog.service.memories.use_cases import parse_where
from mnemolog.service.recall.models import (
    ContextItem,
    ContextRequest,
    IndexRequest,
    IndexState,
    MessageHit,
    MessageHits,
    MessageSearchRequest,
    TurnContext,
)
from mnemolog.service.recall.outdated import find_corrections
from mnemolog.service.recall_times import resolve_now, resolve_range
from mnemolog.service.use_case import UseCases, use_case

_log = logging.getLogger("mnemolog.service.recall")
_LINE_TOKENS, _MIN_CANDIDATES, _MAX_CANDIDATES = 20, 10, 100
"""For a context, a candidate of each kind is read for every so many tokens of the budget, within these limits."""
_MAX_QUERY_CHARACTERS = 10_000
_EARLIER_MESSAGES = 50
"""How far back a follow-up looks for its request."""
_DEVIATIONS = 8
"""The scale on which a ranking's scores are mapped to 0..1."""

Corrections = Mapping[str, Sequence[MemoryRow]]


class Recall(UseCases):
    """The use cases that recall what was said."""

    @use_case()
    async def search_messages(self, ctx: Context, request: MessageSearchRequest) -> MessageHits:
        """Search the messages between an agent and a person, best first."""
        scope = Scope(ctx.tenant, request.agent, ctx.principal.require_user(request.user))
        now = resolve_now(request.now, self.ports.clock())
        since, until = resolve_range(request.since, request.until, now.tzinfo)
        query = keep_ends(request.query, _MAX_QUERY_CHARACTERS)
        question = MessageQuestion(
            query, request.limit, request.conversation, since, until, request.prefer_user, now=now
        )
        hits, missing = await self.ports.search.find_messages(scope, question)
        self._record(ctx, scope, query, len(hits))
        items = [MessageHit.from_row(row, score=0.5 + math.atan(score / _DEVIATIONS) / math.pi) for row, score in hits]
        return MessageHits(items=items, missing=missing)

    @use_case()
    async def context(self, ctx: Context, request: ContextRequest) -> TurnContext:
        """Return the memories and earlier messages that fit a query, as text for a prompt."""
        user = ctx.principal.require_user(request.user)
        scopes = [Scope(ctx.tenant, agent, user) for agent in dict.fromkeys([request.agent, *request.also])]
        now = resolve_now(request.now, self.ports.clock())
        since, until = resolve_range(request.since, request.until, now.tzinfo)
        query = keep_ends(strip_machinery(request.query), _MAX_QUERY_CHARACTERS)
        search_text = await self._choose_query(scopes[0], query, request)
        question = MessageQuestion(
            search_text or "",
            limit=min(max(request.budget // _LINE_TOKENS, _MIN_CANDIDATES), _MAX_CANDIDATES),
            since=since,
            until=until,
            prefer_user=request.prefer_user,
            ongoing=request.conversation,
            skip_last=request.skip_last,
            now=now,
            where=parse_where(request.where),
            for_prompt=True,
            threshold=request.threshold,
            include=request.include,
        )
        answers = await self._search(scopes, question) if search_text else []
        memories = sorted((hit for answer, _ in answers for hit in answer.hits), key=attrgetter("score"), reverse=True)
        messages = sorted((hit for _, answer in answers for hit in answer.hits), key=attrgetter("score"), reverse=True)
        pinned, pinned_unread = await self._read_pinned(scopes, question)
        messages = [*await self._read_previous(scopes[0], request), *messages]
        if excluded := {(item.id, item.version) for item in request.exclude}:
            pinned = [row for row in pinned if (row["id"], get_version(row)) not in excluded]
            memories = [hit for hit in memories if (hit.memory["id"], get_version(hit.memory)) not in excluded]
            messages = [hit for hit in messages if (hit.message["id"], 1) not in excluded]
        corrections = await find_corrections(self.ports, ctx.tenant, [hit.message for hit in messages])

        scores = {hit.memory["id"]: hit.score for hit in memories}
        pinned.sort(key=lambda row: -scores.get(row["id"], 0.0))  # If not all fit, those that match the query do.
        candidates = Candidates(
            [_make_memory_line(row, 0.0) for row in pinned],
            [_make_memory_line(hit.memory, hit.score) for hit in memories],
            [_make_message_line(hit, corrections) for hit in messages],
        )
        block = await asyncio.to_thread(pack_context, question.text, candidates, request.budget, now)
        items = _describe_lines(block, [*pinned, *(hit.memory for hit in memories)], messages, corrections)
        for scope in scopes:
            result_count = sum(item.agent == scope.agent for item in items)
            # Search texts are erased with the data of the agent that asks, so no other agent's record gets a copy.
            self._record(ctx, scope, query if scope is scopes[0] else None, result_count)
        return TurnContext(
            text=block.text,
            items=items,
            tokens=block.tokens,
            missing=sum(answer.waiting for answer_pair in answers for answer in answer_pair),
            pinned_omitted=block.pinned_omitted + pinned_unread,
        )

    @use_case()
    async def advance_index(self, ctx: Context, request: IndexRequest) -> IndexState:
        """Have the texts of an agent and a person embedded, wait a few seconds, and return how many are left."""
        scope = Scope(ctx.tenant, request.agent, ctx.principal.require_user(request.user))
        try:
            total, missing = await self.ports.search.advance_index(scope)
        except Unready as error:
            _log.warning("texts cannot be indexed now: %s", error)
            detail = str(error)
            if detail.startswith(NOT_LOADED):  # No waiting helps, so clients are told not to begin.
                detail = (await self.ports.ready()).get("search", detail)
                raise ServiceError(Failure.AWAY, detail, retry_after=3_600) from None
            raise ServiceError(Failure.AWAY, detail) from None
        return IndexState(total=total, missing=missing)

    async def _choose_query(self, scope: Scope, query: str, request: ContextRequest) -> str | None:
        """Return what to search for a turn, or None for small talk."""
        turns = []
        if request.conversation is not None and may_continue(query):
            chat = Filter(scope.agent, scope.invoker, request.conversation)
            rows = await self.ports.queries.latest_messages(scope.tenant, chat, _EARLIER_MESSAGES)
            speeches = [(extract_speech(row), row["role"]) for row in rows if not row.get("withdrawn")]
            turns = [Turn(speech, by_assistant=role == "ASSISTANT") for speech, role in speeches if speech]
        return continue_request(query, turns) or (query if request.threshold == 0 else None)

    async def _search(
        self, scopes: Sequence[Scope], question: MessageQuestion
    ) -> list[tuple[SearchAnswer, MessageAnswer]]:
        """Search each agent. Only the first has the ongoing conversation."""
        questions = [question, *[replace(question, ongoing=None)] * (len(scopes) - 1)]
        return await asyncio.gather(*map(self.ports.search.find_both, scopes, questions))

    async def _read_pinned(self, scopes: Sequence[Scope], question: MessageQuestion) -> tuple[list[MemoryRow], int]:
        """Return the pinned memories, oldest first, and how many more there are than any context can hold."""
        rows: list[MemoryRow] = []
        unread = 0
        for scope in scopes if "memories" in question.include else ():
            row_filter = Filter(scope.agent, scope.invoker, where=question.where, pinned=True)
            rows += (page := await self.ports.queries.memories(scope.tenant, row_filter, 0, GIVEN_LIMIT))
            if len(page) == GIVEN_LIMIT:
                unread += max(await self.ports.queries.count_memories(scope.tenant, row_filter) - GIVEN_LIMIT, 0)
        return rows, unread

    async def _read_previous(self, scope: Scope, request: ContextRequest) -> list[RankedMessage]:
        """Return the end of the newest conversation but the ongoing one, newest first, ranked above any hit."""
        if not request.previous or "messages" not in request.include:
            return []
        owner = Filter(scope.agent, scope.invoker)
        spans = await self.ports.queries.list_conversations(scope.tenant, owner, 2, None)
        name = next((span.first["group"] for span in spans if span.first["group"] != request.conversation), None)
        if name is None:
            return []
        rows = await self.ports.queries.latest_messages(scope.tenant, replace(owner, group=name), _EARLIER_MESSAGES)
        speeches = [(row, extract_speech(row)) for row in reversed(rows) if not row.get("withdrawn")]
        latest_messages = [RankedMessage({**row, "content": speech}, math.inf) for row, speech in speeches if speech]
        return latest_messages[: request.previous]

    def _record(self, ctx: Context, scope: Scope, query: str | None, result_count: int) -> None:
        self.ports.record_usage(ctx, "search", result_count, agent=scope.agent, invoker=scope.invoker, query=query)


def _make_memory_line(row: MemoryRow, score: float) -> ContextLine:
    return ContextLine(row["id"], date_memory(row), row["created"], "memory", row["content"], score)


def _make_message_line(hit: RankedMessage, corrections: Corrections) -> ContextLine:
    row = hit.message
    return ContextLine(
        row["id"],
        row.get("said", row["created"]),
        row["created"],
        row["role"].lower(),
        row["content"],
        hit.score,
        chat=(row["agent"], row["group"]),
        name=row.get("name", ""),
        outdated=row["id"] in corrections,
        corrections=[(memory["id"], memory["content"]) for memory in corrections.get(row["id"], ())],
    )


def _describe_lines(
    block: Block, memories: Sequence[MemoryRow], messages: Sequence[RankedMessage], corrections: Corrections
) -> list[ContextItem]:
    """Return an item for each line. A correction without a line of its own follows its message: it was given, too."""
    memory_rows = {row["id"]: row for row in memories}
    message_rows = {hit.message["id"]: hit.message for hit in messages}
    described = {line.id for line in block.lines}
    items = []
    for line in block.lines:
        if line.id in memory_rows:
            items.append(_describe_memory(memory_rows[line.id], line.text))
            continue
        items.append(_describe_message(message_rows[line.id], line))
        for row in corrections.get(line.id, ()):
            if row["id"] not in described:
                described.add(row["id"])
                items.append(_describe_memory(row, row["content"]))
    return items


def _describe_memory(row: MemoryRow, text: str) -> ContextItem:
    return ContextItem(
        id=row["id"],
        version=get_version(row),
        kind="memory",
        text=text,
        created=to_text(date_memory(row)),
        agent=row["agent"],
        pinned=bool(row.get("pinned")),
    )


def _describe_message(row: MessageRow, line: ContextLine) -> ContextItem:
    return ContextItem(
        id=row["id"],
        version=1,
        kind="message",
        text=line.text,
        created=to_text(line.time),
        role=cast("Role", line.speaker),
        name=row.get("name"),
        conversation=row["group"],
        agent=row["agent"],
        outdated=line.outdated,
        corrected_by=[identifier for identifier, _ in line.corrections],
    )

"""Search a person's conversations, and gather the context for a turn. Neither writes a fact."""

from __future__ import annotations

import asyncio
import math
from collections.abc import Collection
from datetime import date

from mnemolog.domain.ports.queries import MemoryRow, MessageRow, get_version
from mnemolog.domain.ports.search import MessageQuestion, RankedMemory, RankedMessage
from mnemolog.domain.ports.storage import Scope
from mnemolog.domain.values.times import DAY, from_text, to_text
from mnemolog.projections.recall.context import Line, pack_context
from mnemolog.projections.recall.query import keep_ends
from mnemolog.service.context import Context
from mnemolog.service.conversation_models import Message
from mnemolog.service.errors import invalid_argument
from mnemolog.service.recall_models import (
    ContextItem,
    ContextRequest,
    MessageHit,
    MessageHits,
    MessageSearchRequest,
    TurnContext,
)
from mnemolog.service.use_case import UseCases, use_case

_LINE_TOKENS, _FEWEST, _MOST = 16, 10, 100
"""For a context, a candidate of each kind is read for every so many tokens of the budget, within these limits."""
_LONGEST_QUERY = 10_000
_DEVIATIONS = 8
"""The scale on which a ranking's scores are mapped to 0..1."""


class Recall(UseCases):
    """The use cases that recall what was said."""

    @use_case()
    async def search_messages(self, ctx: Context, request: MessageSearchRequest) -> MessageHits:
        """Search the messages between an agent and a person, best first."""
        scope = Scope(ctx.tenant, request.agent, ctx.principal.require_user(request.user))
        since = None if request.since is None else from_text(request.since)
        until = None if request.until is None else _find_end(request.until)
        if since is not None and until is not None and since >= until:
            detail = "must not be after `until`"
            raise invalid_argument(detail, "since")
        query = keep_ends(request.query, _LONGEST_QUERY)
        question = MessageQuestion(query, request.limit, request.conversation, since, until, request.prefer_user)
        hits, missing = await self.ports.search.find_messages(scope, question)
        self._record(ctx, scope, query, len(hits))
        items = [MessageHit.from_row(row, score=0.5 + math.atan(score / _DEVIATIONS) / math.pi) for row, score in hits]
        return MessageHits(items=items, missing=missing)

    @use_case()
    async def context(self, ctx: Context, request: ContextRequest) -> TurnContext:
        """Return the memories and earlier messages that fit a query, as text for a prompt."""
        scope = Scope(ctx.tenant, request.agent, ctx.principal.require_user(request.user))
        query = keep_ends(request.query, _LONGEST_QUERY)
        question = MessageQuestion(
            query,
            limit=min(max(request.budget // _LINE_TOKENS, _FEWEST), _MOST),
            prefer_user=request.prefer_user,
            ongoing=request.conversation,
            skip_last=request.skip_last,
            neighbours=True,
        )
        memories, messages = await self.ports.search.find_both(scope, question)
        memory_rows = {hit.memory["id"]: hit.memory for hit in memories.hits}
        message_rows = {hit.message["id"]: hit.message for hit in messages.hits}
        outdated = await self.ports.provenance.find_outdated(ctx.tenant, message_rows.values())
        block = await asyncio.to_thread(
            pack_context,
            query,
            [_make_memory_line(hit) for hit in memories.hits],
            [_make_message_line(hit, outdated) for hit in messages.hits],
            request.budget,
        )
        items = [
            _describe_memory(memory_rows[line.id], line)
            if line.id in memory_rows
            else _describe_message(message_rows[line.id], line, outdated)
            for line in block.lines
        ]
        self._record(ctx, scope, query, len(items))
        return TurnContext(
            text=block.text, items=items, tokens=block.tokens, missing=memories.waiting + messages.waiting
        )

    def _record(self, ctx: Context, scope: Scope, query: str, found: int) -> None:
        self.ports.record_usage(ctx, "search", found, agent=scope.agent, invoker=scope.invoker, query=query)


def _find_end(until: str) -> int:
    """Return the first microsecond after a day or a time."""
    try:
        date.fromisoformat(until)
    except ValueError:
        return from_text(until) + 1
    return from_text(until) + DAY


def _make_memory_line(hit: RankedMemory) -> Line:
    """A corrected memory has the date of the correction, so that it follows the messages that it overrules."""
    row = hit.memory
    time = row["updated"] if row["text_version"] else row.get("known", row["created"])
    return Line(row["id"], time, row["created"], "memory", row["content"], hit.score)


def _make_message_line(hit: RankedMessage, outdated: Collection[str]) -> Line:
    """The role comes first, so that no name can make a message pass for a memory."""
    row = hit.message
    speaker = f"{row['role'].lower()} {row.get('name', '')}".strip() + " (outdated)" * (row["id"] in outdated)
    return Line(row["id"], row.get("said", row["created"]), row["created"], speaker, row["content"], hit.score)


def _describe_memory(row: MemoryRow, line: Line) -> ContextItem:
    return ContextItem(id=line.id, version=get_version(row), kind="memory", text=line.text, created=to_text(line.time))


def _describe_message(row: MessageRow, line: Line, outdated: Collection[str]) -> ContextItem:
    fields = Message.from_row(row).model_dump(include={"id", "created", "role", "name", "conversation"})
    return ContextItem(**fields, version=1, kind="message", text=line.text, outdated=line.id in outdated)

"""Learn one piece of a conversation: read it, drop what is known, find what it outdates, and send one command.

Before that command nothing is stored, and afterwards everything is. A request and the worker both come here.
"""

from __future__ import annotations

import asyncio
import logging
from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace
from weakref import WeakValueDictionary

from mnemolog.domain.aggregates.learning import PIECE_LIMIT, Learn, Piece, Sentence
from mnemolog.domain.aggregates.message import SPOKEN_ROLES, Conversation, Given
from mnemolog.domain.ports.queries import Filter, MemoryRow, MessageRow, PageEnd, Queries, get_version, is_edited
from mnemolog.domain.ports.search import Mode, RankedMemory, Search, SearchQuestion
from mnemolog.domain.ports.storage import Scope
from mnemolog.domain.values.errors import Unavailable
from mnemolog.domain.values.outcomes import Accepted, Landed, Rejected
from mnemolog.domain.values.schema import dump_given, nonempty
from mnemolog.domain.values.streams import kind_of
from mnemolog.domain.values.times import to_text
from mnemolog.extraction.comparing import CANDIDATES, choose_outdated
from mnemolog.extraction.model import ATTEMPTS, INTERRUPTIONS, InvalidAnswer, Meter, ModelUnavailable, Reader
from mnemolog.extraction.pieces import Line, split_line
from mnemolog.extraction.reading import normalize, read_piece
from mnemolog.service.bus import CommandBus
from mnemolog.service.context import Context
from mnemolog.service.errors import Failure, ServiceError, rejection_error
from mnemolog.service.learning_models import Dropped, Learned
from mnemolog.service.memory_models import Entry
from mnemolog.service.paging import format_cursor
from mnemolog.service.token_budget import TokenBudget

_log = logging.getLogger(__name__)
_SIMILAR = 0.5
_HITS = 30
_REST = 60
"""Seconds before a model is asked again: so long that clients do not repeat a request, and pay, by themselves."""
_TROUBLED_PIECES = 10_000

Wanted = Callable[[MessageRow], bool]


@dataclass(slots=True)
class _Work:
    """A piece on its way. `rows` and `lines` correspond; a line's number is its position."""

    rows: list[MessageRow] = field(default_factory=list)
    lines: list[Line] = field(default_factory=list)
    more: bool = False
    sentences: list[Sentence] = field(default_factory=list)
    dropped: list[Dropped] = field(default_factory=list)
    failed: bool = False


@dataclass(kw_only=True)
class Learner:
    """Belongs to one event loop. Unless it `replaces`, old memories stay beside new ones."""

    reader: Reader
    budget: TokenBudget
    bus: CommandBus
    queries: Queries
    search: Search
    mode: Mode = "both"
    replaces: bool
    _turns: WeakValueDictionary[Scope, asyncio.Lock] = field(default_factory=WeakValueDictionary, init=False)
    _interruptions: Counter[str] = field(default_factory=Counter, init=False)

    async def learn_piece(self, ctx: Context, talk: Conversation, wanted: Wanted, after: PageEnd | None) -> Learned:
        """Learn the next unread messages that are `wanted`. Raises ServiceError, Unavailable."""
        scope, tokens = Scope(ctx.tenant, talk.agent, talk.invoker), 0
        # In turns, so that nobody pays for a piece twice, and each piece knows the memories of the one before.
        async with self._turns.setdefault(scope, asyncio.Lock()):
            for _ in range(ATTEMPTS):
                work, meter, result = await self._take_piece(ctx.tenant, talk, wanted, after), Meter(), None
                if not work.rows:
                    return Learned(tokens=tokens)
                await self.budget.require_tokens(ctx.tenant)
                try:
                    await self._read(scope, work, meter)
                    result = await self._store(ctx, talk, work, meter)
                finally:
                    tokens += meter.tokens
                    await self.budget.spend(ctx.tenant, meter.tokens)
                if not isinstance(result, Rejected):
                    return await self._report(ctx.tenant, work, result.facts if result else (), tokens)
                refusal = rejection_error(result)  # something has changed meanwhile: take the piece as it is now
        raise refusal

    async def _take_piece(self, tenant: str, talk: Conversation, wanted: Wanted, after: PageEnd | None) -> _Work:
        work, room, whose = _Work(), self.reader.piece, Filter(talk.agent, talk.invoker, talk.group)
        while page := await self.queries.messages(tenant, whose, 0, PIECE_LIMIT, after):
            for row in page:
                if row["role"] not in SPOKEN_ROLES or row.get("piece") or row.get("withdrawn") or not wanted(row):
                    continue
                whole = Line(len(work.rows), row["role"].lower(), row["content"], row.get("name"))
                line = next(split_line(whole, self.reader.piece))
                room -= line.measure()
                if work.rows and (room < 0 or len(work.rows) == PIECE_LIMIT):
                    return replace(work, more=True)
                work.rows.append(row)
                work.lines.append(line)
            after = PageEnd(page[-1]["created"], page[-1]["id"])
        return work

    async def _read(self, scope: Scope, work: _Work, meter: Meter) -> None:
        """Fill in the sentences, or mark the piece as failed. Raises ServiceError if it is to be tried again."""
        name = work.rows[0]["id"]
        try:
            if any(line.by == "user" for line in work.lines):  # else nothing could be cited
                await self._find_sentences(scope, work, meter)
        except ModelUnavailable as error:
            _log.warning("the model has not read the piece %s: %s", name, error)
            if len(self._interruptions) > _TROUBLED_PIECES:
                self._interruptions.clear()
            self._interruptions[name] += error.counts or meter.tokens > 0
            if self._interruptions[name] < INTERRUPTIONS:
                detail = f"the language model has not read this piece, and nothing is lost: {error}"
                raise ServiceError(Failure.AWAY, detail, retry_after=max(_REST, int(error.retry_after))) from None
            work.failed = True
        except InvalidAnswer as error:
            _log.warning("the model has failed on the piece %s: %s", name, error)
            work.failed = True
        del self._interruptions[name]

    async def _find_sentences(self, scope: Scope, work: _Work, meter: Meter) -> None:
        found: dict[str, tuple[Sentence, Sequence[MemoryRow]]] = {}
        for text, cites, dropped in await read_piece(self.reader, work.lines, meter):
            hits = [] if dropped else await self._find_similar(scope, text)
            if dropped or any(normalize(hit.memory["content"]) == normalize(text) for hit in hits):
                work.dropped.append(Dropped(text=text, reason=dropped or "known"))
                continue
            cited = [work.rows[number] for number in cites]
            said = max(row.get("said", row["created"]) for row in cited)
            older = [hit.memory for hit in hits if self.replaces and _may_replace(hit, said)][:CANDIDATES]
            found[text] = Sentence(content=text, cites=[row["id"] for row in cited], created=to_text(said)), older
        candidates = {text: [row["content"] for row in older] for text, (_, older) in found.items()}
        chosen = await choose_outdated(self.reader, candidates, meter)
        for text, (sentence, rows) in found.items():
            old = (
                Given(id=rows[chosen[text]]["id"], version=get_version(rows[chosen[text]])) if text in chosen else None
            )
            free = old and all(one.replaces is None or one.replaces.id != old.id for one in work.sentences)
            work.sentences.append(sentence.model_copy(update={"replaces": old}) if free else sentence)

    async def _find_similar(self, scope: Scope, text: str) -> Sequence[RankedMemory]:
        """Search; by words alone if the index is late, because the model's answer is paid for."""
        question = SearchQuestion(text, self.mode, limit=_HITS, strict=True)
        try:
            return (await self.search.find(scope, question)).hits
        except (Unavailable, TimeoutError):
            return (await self.search.find(scope, replace(question, mode="words"))).hits

    async def _store(self, ctx: Context, talk: Conversation, work: _Work, meter: Meter) -> Accepted | Rejected | None:
        """Send the command; None if the piece has only failed once more."""
        ids = [row["id"] for row in work.rows if not (work.failed and "piece" in row)]
        if not ids:
            return None
        outcome = nonempty(tokens=meter.tokens, failed=work.failed)
        command = Learn(
            target=Piece(**dump_given(talk), messages=ids, model=self.reader.model, **outcome),
            parts=tuple(work.sentences),
        )
        # No idempotency key: a model says something else each time, and the state refuses a second reading anyway.
        return (await self.bus.send_many(replace(ctx, idempotency_key=None, request_bytes=None), [command]))[0]

    async def _report(self, tenant: str, work: _Work, facts: Sequence[Landed], tokens: int) -> Learned:
        changed = [fact for fact in facts if kind_of(fact.stream) == "memory"]
        rows = [(fact, row) for fact in changed if (row := await self.queries.memory(tenant, fact.subject))]
        return Learned(
            added=tuple(Entry.from_row(row) for fact, row in rows if not fact.version),
            replaced=tuple(Entry.from_row(row) for fact, row in rows if fact.version),
            dropped=tuple(work.dropped),
            cut=tuple(
                row["id"] for row, line in zip(work.rows, work.lines, strict=True) if line.text != row["content"]
            ),
            failed=tuple(row["id"] for row in work.rows if work.failed),
            tokens=tokens,
            next=format_cursor(work.rows[-1]) if work.more else None,
        )


def _may_replace(hit: RankedMemory, said: int) -> bool:
    """Tell whether a memory is similar, untouched since it was learned, and from messages no later than `said`."""
    row = hit.memory
    untouched = "learned" in row and not is_edited(row) and not row.get("kept")
    return untouched and row.get("known", 0) <= said and (hit.similarity is None or hit.similarity >= _SIMILAR)

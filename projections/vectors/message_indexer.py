"""Embed the messages of the owners who are searched.

1. Nothing is embedded until a search asks for it. It names the oldest message that has no vector.
2. Owners take turns, one lot each, and each owner's newest messages come first. The few messages that a search may
   wait for go between two steps of a larger backlog. So no turn waits behind somebody else's history.
3. Work that is lost with its process is asked for again by the next search. What is stored is not embedded again.
4. A text that cannot be embedded gets a vector of zeros, and is found by its words.
"""

from __future__ import annotations

import asyncio
import logging
from collections import OrderedDict
from collections.abc import Mapping, Sequence
from concurrent.futures import Executor, ThreadPoolExecutor
from dataclasses import dataclass, field
from typing import Any, NamedTuple, Protocol

from mnemolog.domain.aggregates.message import MessageAdded
from mnemolog.domain.codec import decode_fact
from mnemolog.domain.ports.storage import Embedder, Point, Scope, Store
from mnemolog.domain.values.errors import MnemologError
from mnemolog.domain.values.packing import take_within
from mnemolog.domain.values.records import FactRecord
from mnemolog.projections.embedding.encoding import Encoding, advance, encode, encode_in_steps, report_unembedded
from mnemolog.projections.embedding.query_batcher import LazyEncoding
from mnemolog.projections.recall.message_vectors import MessageVectors, cut_for_model
from mnemolog.projections.recall.token_vectors import pack_tokens
from mnemolog.projections.views import keys

_log = logging.getLogger(__name__)
AWAITED_MESSAGES = 64
"""A search waits for the vectors of up to so many messages."""
_LOT_MESSAGES = 32
_LOT_CHARACTERS = 16_000
_FOLLOWED_OWNERS = 100_000
_LAST_SECONDS = 1.0
"""How long a process that ends goes on embedding after its first lot."""


class EmbeddingRequest(NamedTuple):
    """Asks for the vectors of a message, and of all newer ones of its owner. `missing` is how many these lack."""

    partition: int
    tenant: str
    oldest_id: str
    missing: int


class MessageIndexing(Protocol):
    """How a search has messages embedded: by an indexer in its own process, or by a worker."""

    async def request(self, request: EmbeddingRequest, known: Mapping[str, LazyEncoding]) -> None:
        """Have messages embedded. `known` queries need not go through the model again. Raises Unavailable."""

    async def prefetch(self, scope: Scope, request: EmbeddingRequest, known: Mapping[str, LazyEncoding]) -> None:
        """Have an owner's new messages embedded before the next search needs them. Raises Unavailable."""

    async def wait(self, scope: Scope, seconds: float) -> None:
        """Wait until it is worth looking for an owner's vectors again. Raises what has stopped the work."""

    async def wind_down(self, seconds: float) -> None:
        """Embed a little more before the process ends, so that each run of a short program makes progress."""

    def count_backlog(self) -> int:
        """Return how many messages this process is still going to embed, about."""


@dataclass(slots=True, eq=False)
class _Sweep:
    """A pass through an owner's messages, from the newest to those stored at the time `until`."""

    until: int
    has_begun: bool = False
    last_entry: tuple[int, str] | None = None


@dataclass(slots=True)
class _Backlog:
    """What is left to do for an owner. Each sweep ends where the one before it began, and the last one goes first."""

    partition: int
    newest_time: int
    sweeps: list[_Sweep] = field(default_factory=list)
    missing: int = 0
    known: Mapping[str, LazyEncoding] = field(default_factory=dict)
    ended: asyncio.Future[None] = field(default_factory=asyncio.Future)
    waiters: int = 0
    is_running: bool = False

    @property
    def priority(self) -> tuple[bool, int]:
        """Lowest for the fewest messages that a search waits for. A worker on Kafka knows only their number."""
        return not (self.waiters and self.missing <= AWAITED_MESSAGES), self.missing

    def reach(self, time: int) -> None:
        """Cover all messages from this time until now."""
        if not self.sweeps or self.sweeps[-1].has_begun:
            self.sweeps.append(_Sweep(self.newest_time))
        self.sweeps[0].until = min(self.sweeps[0].until, time)


class MessageIndexer:
    """Implements `MessageIndexing` for all partitions. It belongs to one event loop, and `threads` run the model."""

    def __init__(
        self, store: Store, vectors: MessageVectors, embedder: Embedder, threads: Executor | None = None
    ) -> None:
        self._store = store
        self._vectors = vectors
        self._embedder = embedder
        self._threads = threads or ThreadPoolExecutor(1, thread_name_prefix="mnemolog-messages")
        self._backlogs: OrderedDict[Scope, _Backlog] = OrderedDict()
        self._followed: OrderedDict[int, None] = OrderedDict()
        """The owners who were searched last. They are hashed, so that no erased person's name stays."""
        self._task: asyncio.Task[MnemologError | None] | None = None
        self._has_stored = asyncio.Event()
        self._is_ending = False
        self._trouble = ""

    async def request(self, request: EmbeddingRequest, known: Mapping[str, LazyEncoding]) -> None:
        """Begin to embed. If the named message is erased by now, the next search names another."""
        (row,) = await self._store.rows(request.partition, [keys.message(request.tenant, request.oldest_id)])
        if row is None:
            return
        scope = Scope(request.tenant, row["agent"], row["invoker"])
        self._followed[hash(scope)] = None
        self._followed.move_to_end(hash(scope))
        if len(self._followed) > _FOLLOWED_OWNERS:
            self._followed.popitem(last=False)
        backlog = self._extend_backlog(request.partition, scope, row["created"])
        backlog.missing = request.missing
        backlog.known = known

    async def prefetch(self, scope: Scope, request: EmbeddingRequest, known: Mapping[str, LazyEncoding]) -> None:
        """Add new messages to an owner's backlog."""
        earlier_count = backlog.missing if (backlog := self._backlogs.get(scope)) else 0
        await self.request(request._replace(missing=earlier_count + request.missing), known)

    def follow(self, partition: int, records: Sequence[FactRecord]) -> None:
        """Embed the new messages of owners who were searched, before their next search. The views must have them."""
        for record in records if self._followed else ():
            if record.value is not None and record.headers.get("ce_type") == MessageAdded.TYPE:
                fact = decode_fact(record, linked=False)
                if isinstance(added := fact.payload, MessageAdded):
                    scope = Scope(fact.tenant, added.agent, added.invoker)
                    if hash(scope) in self._followed:
                        self._extend_backlog(partition, scope, fact.time).missing += 1

    def resume(self) -> None:
        """Go on with the backlog, if an error has stopped the work."""
        if self._backlogs and (self._task is None or self._task.done()):
            self._task = asyncio.create_task(self._embed_all(), name="mnemolog-messages")

    def stop(self) -> None:
        """Stop embedding."""
        if self._task is not None:
            self._task.cancel()

    async def wait(self, scope: Scope, seconds: float) -> None:
        """Wait until an owner's messages are embedded, but at most `seconds`. Raises what has stopped the work."""
        backlog = self._backlogs.get(scope)
        task = self._task
        if backlog is None or task is None:
            await asyncio.sleep(0)
            return
        events: list[asyncio.Future[Any]] = [backlog.ended, task]
        backlog.waiters += 1
        try:
            await asyncio.wait(events, timeout=seconds, return_when=asyncio.FIRST_COMPLETED)
        finally:
            backlog.waiters -= 1
        if not backlog.ended.done() and task.done() and (error := task.result()):
            raise error

    async def wind_down(self, seconds: float) -> None:
        """Wait up to `seconds` for the first lot of this process, and then a moment longer.

        If the model has answered by then, the lot that it is working on gets up to `seconds`, too. An endpoint is paid
        for that lot whether or not its vectors are stored.
        """
        if self._task is None or self._task.done():
            return
        first_lot = asyncio.create_task(self._has_stored.wait())
        await asyncio.wait([first_lot, self._task], timeout=seconds, return_when=asyncio.FIRST_COMPLETED)
        first_lot.cancel()
        await asyncio.wait([self._task], timeout=min(seconds, _LAST_SECONDS))
        if self._has_stored.is_set():
            self._is_ending = True
            await asyncio.wait([self._task], timeout=seconds)
            self._is_ending = False

    def count_backlog(self) -> int:
        """Return how many messages are still to be embedded, about. Any thread may call this."""
        return sum(backlog.missing for backlog in list(self._backlogs.values()))

    def _extend_backlog(self, partition: int, scope: Scope, time: int) -> _Backlog:
        backlog = self._backlogs.setdefault(scope, _Backlog(partition, time))
        backlog.reach(time)
        self.resume()
        return backlog

    async def _embed_all(self) -> MnemologError | None:
        """Embed until no backlog is left, or return the error that stops it."""
        try:
            await asyncio.get_running_loop().run_in_executor(self._threads, encode, self._embedder, [])
            while self._backlogs and not self._is_ending:
                await self._take_turn(*next(iter(self._backlogs.items())))
        except MnemologError as error:
            if self._trouble != str(error):
                _log.warning("messages wait for their vectors: %s", error)
            self._trouble = str(error)
            for backlog in self._backlogs.values():
                backlog.known = {}  # Its texts may be erased before the work goes on.
            return error
        self._trouble = ""
        return None

    async def _take_turn(self, scope: Scope, backlog: _Backlog) -> None:
        """Embed one lot of an owner, who then goes to the end of the queue, or leaves it."""
        self._backlogs.move_to_end(scope)
        backlog.is_running = True
        try:
            await self._embed_lot(scope, backlog)
        finally:
            backlog.is_running = False
        if not backlog.sweeps:
            self._backlogs.pop(scope).ended.set_result(None)
        await asyncio.sleep(0)  # A store in a file never waits, and requests must go on.

    async def _yield_to_urgent(self, current: _Backlog) -> None:
        """Give a turn to each small backlog that is more urgent. One turn each, so that a history is never starved."""
        urgent = [
            (scope, backlog)
            for scope, backlog in self._backlogs.items()
            if backlog.missing <= AWAITED_MESSAGES and backlog.priority < current.priority
        ]
        for scope, backlog in sorted(urgent, key=lambda pair: pair[1].priority):
            if backlog.sweeps and not backlog.is_running and not self._is_ending:
                await self._take_turn(scope, backlog)

    async def _embed_lot(self, scope: Scope, backlog: _Backlog) -> None:
        """Advance an owner's last sweep, and remove it once it has ended."""
        partition = backlog.partition
        sweep = backlog.sweeps[-1]
        # After a turn of a chat, two messages are new. One more row shows that the sweep has ended.
        limit = _LOT_MESSAGES if sweep.has_begun else min(backlog.missing + 1, _LOT_MESSAGES)
        sweep.has_begun = True
        index = keys.by_owner("messages", *scope)
        page = await self._store.page(partition, index, after=sweep.last_entry, newest_first=True, limit=limit)
        entries = {row["id"]: (time, key, row) for time, key, row in page if time >= sweep.until}
        if not entries:
            backlog.sweeps.remove(sweep)
            return
        backlog.newest_time = max(backlog.newest_time, page[0][0])
        stored = await self._vectors.find_stored(partition, scope.tenant, list(entries))
        texts = [
            (identifier, "" if identifier in stored else cut_for_model(row))
            for identifier, (_, _, row) in entries.items()
        ]
        lot = take_within(texts, _LOT_CHARACTERS, lambda pair: len(pair[1]))
        if unembedded := {identifier: text for identifier, text in lot if text}:
            encodings = await self._encode(unembedded, backlog)
            points = [
                Point(identifier, 0, scope, encodings[text].vector, "message", pack_tokens(encodings[text].tokens))
                for identifier, text in unembedded.items()
            ]
            await self._vectors.add(partition, points)
            self._has_stored.set()
            backlog.missing = max(backlog.missing - len(points), 0)
        sweep.last_entry = entries[lot[-1][0]][:2]
        if len(lot) < len(page) and page[len(lot)][0] < sweep.until:
            backlog.sweeps.remove(sweep)

    async def _encode(self, texts: Mapping[str, str], backlog: _Backlog) -> dict[str, Encoding]:
        """Return the encoding of each text. They are made together; if that fails, one by one."""
        known = backlog.known
        # Only the models with token vectors are known to encode a query like a stored text.
        encodings = {
            text: encoding
            for text in texts.values()
            if text in known and (encoding := await known[text].peek()) and encoding.tokens
        }
        new = {text: identifier for identifier, text in texts.items() if text not in encodings}
        steps = encode_in_steps(self._embedder, list(new))
        outcome: Sequence[Encoding] | Exception | None = None if new else []
        while outcome is None:
            await self._yield_to_urgent(backlog)
            outcome = await asyncio.get_running_loop().run_in_executor(self._threads, advance, steps)
        if not isinstance(outcome, Exception):
            return encodings | dict(zip(new, outcome, strict=True))
        for text, identifier in new.items():
            if len(new) > 1:
                encodings |= await self._encode({identifier: text}, backlog)
            else:
                report_unembedded("message", identifier, outcome)
                encodings[text] = Encoding([0.0] * self._embedder.dimension)
        return encodings

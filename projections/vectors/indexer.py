"""The indexer: makes vectors of memories' texts, in a fair order.

1. For each memory in a batch, only the newest text is embedded, and none if the memory is gone or has a newer text by
   now. A batch is about a second's work, however long its texts are.
2. The fact of an update does not name the owner; the row of the view does. So the indexer stays behind the projector.
3. A text that cannot be embedded is skipped and logged; it never blocks the partition.
4. After each batch, and between the windows of a long text, the indexer looks ahead: it applies removals first, then
   indexes a few short texts of each owner before the earlier texts of others. The checkpoint does not move for this, so
   the work is redone after a crash. These vectors are written again with their own batch, because an index that was
   restored meanwhile may lack them.
5. Facts that change no memory move the stored checkpoint only occasionally. Replaying them after a crash is harmless.
6. Points have the version of the fact that set the text, so a late write cannot replace a newer one.
7. The points of erased messages are removed here, too. `MessageIndexer` and `MessageFeed` make them.
8. If the index's checkpoint does not match the log, the partition's points are deleted and made again.
9. While the model is unavailable or the index is full, removals go on.
"""

from __future__ import annotations

import asyncio
import logging
import time
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable, Sequence
from concurrent.futures import Executor
from contextlib import suppress
from typing import NamedTuple

from mnemolog.domain.aggregates.memory import MemoryAdded, MemoryDeleted, MemoryErased, MemoryUpdated
from mnemolog.domain.aggregates.message import MessageErased, message_of
from mnemolog.domain.codec import decode_fact
from mnemolog.domain.ports.checkpoints import advance_checkpoint, matches_log
from mnemolog.domain.ports.storage import (
    EMBEDDED,
    Checkpoint,
    Embedder,
    Log,
    Point,
    Scope,
    Store,
    Vectors,
    embedded_part,
)
from mnemolog.domain.values.errors import Unavailable
from mnemolog.domain.values.fact import Fact
from mnemolog.domain.values.packing import take_within
from mnemolog.domain.values.records import CONTROL_KEY, START, FactRecord
from mnemolog.domain.values.streams import own_id
from mnemolog.projections.embedding.encoding import Encoding, Steps, advance, encode_in_steps, report_unembedded
from mnemolog.projections.vectors.points import IndexFull
from mnemolog.projections.views import keys as names

_log = logging.getLogger(__name__)
BATCH = 256
_CHECKPOINT_FACTS = 1_000
"""After this many facts that change no memory, the checkpoint is stored anyway."""
_BATCH_CHARACTERS = EMBEDDED
"""Characters of all texts in a batch, unless a single text is longer. Embedding them takes less than a second."""
_FRAME_BYTES = 300
"""Bytes of a fact's value besides its text."""
_SUB_BATCH_CHARACTERS = EMBEDDED
"""The most characters embedded in one call. The work can be stopped between calls."""
_LOOKAHEAD_FACTS = 1_000
"""Facts read at once when looking ahead."""
_PRIORITY_CHARACTERS = 1_000
_PRIORITY_TEXTS = 8
"""How many texts of an owner get priority in one lookahead. The constant above limits their length."""
_MOST_POINTS_AHEAD = 10_000
"""The most lookahead vectors kept in memory until their own batch: about 30 MB."""
_LOOKAHEAD_SECONDS = 0.2
"""The time limit of one lookahead, after which the next batch runs."""
_LOOKAHEAD_PAUSE_SECONDS = 0.2
"""The interval between lookaheads while a batch is being embedded, in seconds."""
_PREFETCH_SECONDS = 1.0
"""How long prefetched records are used. Later, the log may have changed."""

Between = Callable[[], Awaitable[None]]
"""A callback between two steps of embedding, which gives lookaheads their turn."""
OnIndexed = Callable[[Sequence[FactRecord], float], None]
"""A metrics callback, called with the records of a batch and its duration in seconds."""
SelectMessages = Callable[[Sequence[str]], Awaitable[Sequence[str]]]
"""Filters the ids of erased messages to those that have a point, or may still get one."""


class EmbeddingBudget(NamedTuple):
    """How embedding shares the process with other work.

    `threads` run the model, so that the event loop stays free. `texts` returns how many texts may be embedded before it
    is called again. 0 stops the work, and vectors that are not stored yet are computed again later.
    """

    threads: Executor | None = None
    texts: Callable[[], int] = lambda: BATCH


class ChangedText(NamedTuple):
    """A memory's new text, as its fact has it: without the owner."""

    tenant: str
    version: int
    text: str


class _Text(NamedTuple):
    """A memory's text and its scope."""

    id: str
    version: int
    scope: Scope
    text: str


class _Page(NamedTuple):
    """All records from the offset `start` to before `end`, and the monotonic time of their read."""

    records: Sequence[FactRecord]
    start: int
    end: int
    read_at: float


class Indexer:
    """Indexes one partition; used by one task."""

    def __init__(  # noqa: PLR0913 -- the optional ones are passed by name
        self,
        log: Log,
        store: Store,
        vectors: Vectors,
        embedder: Embedder,
        partition: int = 0,
        room: EmbeddingBudget = EmbeddingBudget(),  # noqa: B008 -- immutable
        *,
        partitions: int = 1,
        indexed: OnIndexed = lambda *_: None,
        select_messages: SelectMessages | None = None,
        recheck_seconds: float = 0.0,
        pass_markers: Callable[[int, int], int] = lambda _, offset: offset,
    ) -> None:
        """Facts come from `log`, scopes from `store`; `indexed` is called after each batch.

        `recheck_seconds` is the least time between two reads of the index's checkpoint. It must be 0 unless the index
        moves its checkpoint conditionally, because writing to an index that was lost would hide the loss.
        `pass_markers` is as for a `Projector`.
        """
        self._log = log
        self._store = store
        self._vectors = vectors
        self._embedder = embedder
        self._partition = partition
        self._partitions = partitions
        self._budget = room
        self._indexed = indexed
        self._select_messages = select_messages
        self._recheck_seconds = recheck_seconds
        self._next_check = 0.0
        self._pass_markers = pass_markers
        self._prefetched: _Page | None = None

        # The positions in the log: _stored <= _reached <= offset <= the views' checkpoint.
        self.offset = -1
        """Where the next batch begins."""
        self.failed = 0
        """How many texts could not be embedded."""
        self.behind = 0
        """The lag after the last batch, in facts."""
        self._stored = self._reached = Checkpoint(-1)
        """The index's checkpoint, and the one after the last batch."""

        self._lookahead_offset = 0
        """Where the next lookahead begins."""
        self._ahead: dict[str, Point] = {}
        """Points indexed ahead of the checkpoint, by the memory's id."""
        self._next_look = 0.0
        self._removed_ids: set[str] = set()
        """Memories removed while the current batch is being embedded."""
        self._is_full = False
        """Whether the index has refused a write for lack of space, and has accepted none since."""
        self._removals_offset = 0
        """Up to where removals were applied while the next batch could not be."""

    async def step(self) -> int:
        """Index the next batch, then look ahead; return the number of records in the batch."""
        if time.monotonic() >= self._next_check:
            await self._seek_checkpoint()
            self._next_check = time.monotonic() + self._recheck_seconds

        projected = await self._store.read_checkpoint(self._partition)
        end = projected.offset if projected else 0
        self.behind = max(end - self.offset, 0)
        if not self.behind:
            return 0

        try:
            if self._is_full:  # Try a small write first, or each retry would embed the batch again.
                await self._vectors.apply(self._partition, (), (), self._stored)
                self._is_full = False
            return await self._index_batch(end)
        except IndexFull:
            self._is_full = True
            await self._apply_removals(end)
            raise

    async def prefetch(self) -> bool:
        """Read the next step's records, and return whether there are any. At the log's end, this waits for some."""
        self._prefetched = self._get_prefetched() or await self._read_page(self.offset, BATCH)
        return bool(self._prefetched.records)

    def _get_prefetched(self) -> _Page | None:
        page = self._prefetched
        is_fresh = page and page.records and time.monotonic() - page.read_at < _PREFETCH_SECONDS
        return page if page and is_fresh and page.start == self.offset else None

    async def _index_batch(self, end: int) -> int:
        """Index the next records before `end`, the offset of the views. Return their number."""
        # 1. Read the records.
        page = self._get_prefetched()
        self._prefetched = None
        if page is None or page.end < end:
            page = await self._read_page(self.offset, BATCH)
        available, is_at_end = await self._cut_page(page, end)
        if is_at_end:
            self.offset = end
            self.behind = 0
        records = take_within(available, _BATCH_CHARACTERS, _estimate_characters)
        if not records:
            return 0

        # 2. Find the owners of their texts.
        started_at = time.monotonic()
        changed_texts, removed_ids = changes(records)
        texts = await self._attach_scopes(changed_texts) if changed_texts else []
        if changed_texts or removed_ids:
            rechecked = await self._store.read_checkpoint(self._partition)
            if rechecked is None or rechecked.offset <= records[-1].offset:
                return 0  # the store was lost between the reads, so a missing row means nothing

        # 3. Embed the texts. Lookaheads meanwhile begin after this batch.
        self._lookahead_offset = max(self._lookahead_offset, records[-1].offset + 1)
        self._next_look = started_at + _LOOKAHEAD_PAUSE_SECONDS
        try:
            points = await self._make_points(texts)
        except Unavailable:
            # This batch cannot go on without the model, but removals need none.
            await self._apply_removals(end)
            raise
        if points is None:
            return 0

        # 4. Store the points.
        await self._commit_batch(records, points, removed_ids)
        self._evict_points_ahead(texts, removed_ids)
        self._indexed(records, time.monotonic() - started_at)

        if len(records) == len(available) and page.end >= end:  # Only markers are left.
            self.offset = end
        self.behind = end - self.offset
        if self.behind:
            await self._look_ahead(end)
        return len(records)

    async def _read_page(self, start: int, limit: int) -> _Page:
        records = await self._log.facts(self._partition, start, limit)
        end = self._pass_markers(self._partition, records[-1].offset + 1) if records else start
        return _Page(records, start, end, time.monotonic())

    async def _cut_page(self, page: _Page, end: int) -> tuple[Sequence[FactRecord], bool]:
        """Return a page's records before an offset, and whether it is certain that there are none."""
        if records := [record for record in page.records if record.offset < end]:
            return records, False
        return [], bool(page.records) or await self._has_only_markers(page.start, end)

    async def _make_points(self, texts: Sequence[_Text]) -> list[Point] | None:
        """Return a batch's points, reusing those of lookaheads. Return None if the embedding budget runs out."""
        self._removed_ids = set()
        missing = [text for text in texts if not self._is_ahead(text)]
        embedded = await self._embed_texts(missing, self._look_ahead_if_due)
        if embedded is None:
            return None

        current = [point for point in embedded if not self._is_outdated(point)]
        reused = [self._ahead[text.id] for text in texts if self._is_ahead(text)]
        return current + reused

    async def _commit_batch(self, records: Sequence[FactRecord], points: list[Point], removed_ids: set[str]) -> None:
        """Write a batch's changes together with its checkpoint, and move past the batch."""
        reached = advance_checkpoint(self._reached, records)
        is_due = reached.offset - self._stored.offset > _CHECKPOINT_FACTS
        # Move the checkpoint even without points: a search may wait for a text that is gone or cannot be embedded.
        if removed_ids or any(map(_is_about_memory, records)) or is_due:
            await self._vectors.apply(self._partition, points, await self._list_removals(records, removed_ids), reached)
            self._stored = reached
        self._reached = reached
        self.offset = reached.offset

    def _evict_points_ahead(self, texts: Sequence[_Text], removed_ids: set[str]) -> None:
        """Drop the lookaheads' points that a committed batch has written or removed."""
        written_ids = {text.id for text in texts if self._is_ahead(text)}
        for identifier in written_ids | removed_ids:
            self._ahead.pop(identifier, None)

    async def _list_removals(self, records: Sequence[FactRecord], removed_ids: set[str]) -> list[str]:
        """Return the ids that these records remove, without the messages that the index will never have."""
        if self._select_messages is None or not removed_ids:
            return sorted(removed_ids)
        _, message_ids = changes([record for record in records if not _is_about_memory(record)])
        selected_ids = await self._select_messages(sorted(message_ids)) if message_ids else ()
        return sorted((removed_ids - message_ids).union(selected_ids))

    async def _has_only_markers(self, start: int, end: int) -> bool:
        """Return whether no record is left from `start` on.

        Like the views, the index must pass Kafka's final marker.
        """
        return await self._log.end(self._partition) >= end and not await self._log.facts(self._partition, start, 1)

    async def _seek_checkpoint(self) -> None:
        """Resume at the index's checkpoint, after discarding an index that does not match the log.

        Raises Unavailable if the views were made from another log.
        """
        stored = await self._vectors.load_checkpoint(self._partition) or Checkpoint(0)
        if stored == self._stored:
            return

        if not await belongs_to_log(self._log, self._partition, stored):
            _log.error(
                "partition %d: the index contains facts up to offset %d that the log no longer has; "
                "rebuilding it from the log",
                self._partition,
                stored.offset,
            )
            await self._vectors.discard(self._partition, self._partitions)
            stored = Checkpoint(0)

        projected = await self._store.read_checkpoint(self._partition)
        if projected and not await matches_log(self._log, self._partition, projected):
            # A memory without a row would count as deleted, and get no vector.
            message = "the views were built from a different log; indexing is paused until a projector rebuilds them"
            raise Unavailable(message)

        self._stored = self._reached = stored
        self.offset = self._lookahead_offset = self._removals_offset = stored.offset
        self._ahead.clear()
        self._prefetched = None

    async def _apply_removals(self, end: int) -> None:
        """Apply the removals before `end`, so that no erasure waits for an embedding endpoint or for disk space."""
        offset = max(self.offset, self._removals_offset)
        while offset < end and (records := await self._log.facts(self._partition, offset, _LOOKAHEAD_FACTS)):
            _, removed_ids = changes(records)
            if removed_ids and (stored_ids := await self._vectors.find_stored(sorted(removed_ids))):
                with suppress(IndexFull):  # The points are deleted, and get their tombstones with their own batch.
                    await self._vectors.apply(self._partition, (), stored_ids, self._stored)
            offset = records[-1].offset + 1
            self._removals_offset = min(offset, end)

    async def _look_ahead_if_due(self) -> None:
        """Look ahead now and then while a batch is being embedded."""
        if time.monotonic() < self._next_look:
            return
        projected = await self._store.read_checkpoint(self._partition)
        if projected is not None:
            await self._look_ahead(projected.offset)
        self._next_look = time.monotonic() + _LOOKAHEAD_PAUSE_SECONDS

    def _is_outdated(self, point: Point) -> bool:
        """Return whether a point's memory was removed or got a newer text while the point was being embedded."""
        newer = self._ahead.get(point.id)
        return point.id in self._removed_ids or (newer is not None and newer.version > point.version)

    async def _look_ahead(self, end: int) -> None:
        """Index a few short texts of each owner from after the batch, and apply removals."""
        self._lookahead_offset = max(self._lookahead_offset, self.offset)
        started_at = time.monotonic()
        while (
            self._lookahead_offset < end
            and len(self._ahead) < _MOST_POINTS_AHEAD
            and time.monotonic() - started_at < _LOOKAHEAD_SECONDS
        ):
            page = await self._read_page(self._lookahead_offset, _LOOKAHEAD_FACTS)
            records, is_at_end = await self._cut_page(page, end)
            if is_at_end:
                # Skip this range from now on: on Kafka, an empty read leaves a long poll that delays the next batch.
                self._lookahead_offset = end
            if not records:
                return

            texts, removed_ids = changes(records)
            if removed_ids:  # Removals come first, as embedding may wait for an endpoint.
                await self._vectors.apply(
                    self._partition, (), await self._list_removals(records, removed_ids), self._stored
                )
                self._removed_ids |= removed_ids

            points = await self._embed_texts(await self._choose_priority_texts(texts))
            if points is None:
                return
            if points:
                await self._vectors.apply(self._partition, points, (), self._stored)
                self._ahead |= {point.id: point for point in points}

            self._lookahead_offset = min(page.end, end)

    async def _choose_priority_texts(self, texts: dict[str, ChangedText]) -> list[_Text]:
        """Return the first few short texts of each owner that are not embedded yet."""
        short = {key: changed for key, changed in texts.items() if len(changed.text) <= _PRIORITY_CHARACTERS}
        if not short:
            return []
        return _take_few_per_owner(text for text in await self._attach_scopes(short) if not self._is_ahead(text))

    def _is_ahead(self, text: _Text) -> bool:
        """Return whether this version of the text is already embedded."""
        point = self._ahead.get(text.id)
        return point is not None and point.version == text.version

    async def _attach_scopes(self, texts: dict[str, ChangedText]) -> list[_Text]:
        """Return the texts with their scopes, without memories that are gone or have a newer text."""
        keys = [names.memory(tenant, identifier) for identifier, (tenant, _, _) in texts.items()]
        rows = await self._store.rows(self._partition, keys)
        scoped = []
        for (identifier, (tenant, version, text)), row in zip(texts.items(), rows, strict=True):
            if row is None or "agent" not in row or row.get("text_version", version) > version:
                continue
            scope = Scope(tenant, row["agent"], row["invoker"])
            scoped.append(_Text(identifier, version, scope, embedded_part(text)))
        return scoped

    async def _embed_texts(self, texts: Sequence[_Text], between: Between | None = None) -> list[Point] | None:
        """Embed the longest texts first, as texts of similar length go through the model together.

        `between` is called between steps. Returns None if the work was stopped.
        """
        remaining_texts = sorted(texts, key=lambda text: -len(text.text))
        points: list[Point] = []
        while remaining_texts:
            allowance = self._budget.texts()
            if allowance < 1:
                return None

            sub_batch = take_within(remaining_texts[:allowance], _SUB_BATCH_CHARACTERS, lambda text: len(text.text))
            remaining_texts = remaining_texts[len(sub_batch) :]
            new_points = await self._embed_sub_batch(sub_batch, between)
            if new_points is None:
                return None
            points += new_points
            if remaining_texts and between is not None:
                await between()
        return points

    async def _embed_sub_batch(self, sub_batch: Sequence[_Text], between: Between | None) -> list[Point] | None:
        """Embed a part of a batch; if that fails, retry its texts one by one.

        Stop if all their memories are removed meanwhile. Returns None if the embedding budget runs out. A text that
        fails alone is reported, and gets no point.
        """
        steps = encode_in_steps(self._embedder, [text.text for text in sub_batch])
        while (encodings := await self._run_step(steps)) is None:
            if self._budget.texts() < 1:
                return None
            if between is not None:
                await between()
            if self._removed_ids.issuperset(text.id for text in sub_batch):
                return []

        if isinstance(encodings, Exception):
            if len(sub_batch) > 1:
                return await self._embed_singly(sub_batch, between)
            self.failed += 1
            report_unembedded("memory", sub_batch[0].id, encodings)
            return []

        return [
            Point(text.id, text.version, text.scope, vector)
            for text, (vector, *_) in zip(sub_batch, encodings, strict=True)
        ]

    async def _embed_singly(self, sub_batch: Sequence[_Text], between: Between | None) -> list[Point] | None:
        points: list[Point] = []
        for text in sub_batch:
            text_points = await self._embed_sub_batch([text], between)
            if text_points is None:
                return None
            points += text_points
        return points

    async def _run_step(self, steps: Steps) -> Sequence[Encoding] | Exception | None:
        """Run one embedding step, in a worker thread if there is one."""
        if self._budget.threads is None:
            return advance(steps)
        return await asyncio.get_running_loop().run_in_executor(self._budget.threads, advance, steps)


async def belongs_to_log(log: Log, partition: int, stored: Checkpoint) -> bool:
    """Return whether an index's checkpoint was made from this log. Raises Unavailable."""
    if stored.position == START:  # It has only an offset, as all had up to 0.3.0.
        return stored.offset <= await log.end(partition)
    return await matches_log(log, partition, stored)


def _is_about_memory(record: FactRecord) -> bool:
    return "/memory/" in record.key


def _estimate_characters(record: FactRecord) -> int:
    """Return about how many characters of a fact are to be embedded, estimated from its size."""
    return max(0, min(len(record.value or b""), EMBEDDED) - _FRAME_BYTES) if _is_about_memory(record) else 0


def _take_few_per_owner(texts: Iterable[_Text]) -> list[_Text]:
    """Return the first few texts of each owner."""
    counts = Counter[Scope]()
    selected = []
    for text in texts:
        counts[text.scope] += 1
        if counts[text.scope] <= _PRIORITY_TEXTS:
            selected.append(text)
    return selected


def changes(records: Sequence[FactRecord]) -> tuple[dict[str, ChangedText], set[str]]:
    """Return the texts to embed by id, and the ids of removed memories and messages."""
    texts: dict[str, ChangedText] = {}
    removed_ids: set[str] = set()
    for record in records:
        if record.key == CONTROL_KEY or record.value is None:
            continue
        if "/memory/" not in record.headers["stream"] and record.headers["ce_type"] != MessageErased.TYPE:
            continue

        fact = decode_fact(record, linked=False)
        identifier = own_id(fact.stream)
        text = _extract_text(fact)
        if text is not None:
            texts[identifier] = ChangedText(fact.tenant, fact.version, text)
        elif isinstance(fact.payload, MemoryDeleted | MemoryErased):
            texts.pop(identifier, None)
            removed_ids.add(identifier)
        elif isinstance(fact.payload, MessageErased):
            removed_ids.update(
                message_of(erased.subject) for erased in fact.payload.took if erased.subject.startswith("message/")
            )
    return texts, removed_ids


def _extract_text(fact: Fact) -> str | None:
    match fact.payload:
        case MemoryAdded(content=content):
            return content
        case MemoryUpdated() as change if "content" in change.model_fields_set:
            return change.content
        case _:
            return None

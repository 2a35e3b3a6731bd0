"""Keep the vector index up to date with the memories in one partition of the log.

The indexer reads a batch of facts, embeds the changed texts, and stores the points together with a checkpoint. Each log
position has one owner:

    IndexWriter.stored  <=  Indexer.offset  <=  the projector's checkpoint
    (resume point)          (next batch)

The `Lookahead` has its own offsets, for the range between the last two. The tests are in
`tests/unit/recall/test_search.py` and `tests/system/vectors/`.

1. Only the newest text of a memory is embedded. A batch is about one second of work, however long the texts are.
2. The indexer stays behind the projector, because it looks up each memory's owner in the views.
3. A text that cannot be embedded is logged and skipped, so it never blocks the partition.
4. Facts that change no memory move the stored checkpoint only occasionally. Replaying them after a crash is harmless.
5. A point carries the version of the fact that set the text, so a late write cannot replace a newer point.
6. The indexer also removes the points of erased messages, which `MessageIndexer` and `MessageFeed` create.
7. If the index's checkpoint does not match the log, the partition's points are deleted and rebuilt.
8. Removals continue while the model is unavailable or the index is full.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Callable, Sequence
from concurrent.futures import Executor
from typing import NamedTuple

from mnemolog.domain.ports.checkpoints import matches_log
from mnemolog.domain.ports.storage import (
    EMBEDDED,
    Checkpoint,
    Embedder,
    Log,
    Store,
    Vectors,
)
from mnemolog.domain.values.errors import Unavailable
from mnemolog.domain.values.packing import take_within
from mnemolog.domain.values.records import START, FactRecord
from mnemolog.projections.vectors.index_writer import IndexWriter, SelectMessages
from mnemolog.projections.vectors.lookahead import Lookahead
from mnemolog.projections.vectors.memory_changes import changes, is_about_memory
from mnemolog.projections.vectors.memory_reader import MemoryReader
from mnemolog.projections.vectors.point_maker import PointMaker
from mnemolog.projections.vectors.points import IndexFull

_log = logging.getLogger(__name__)
BATCH = 256
_BATCH_CHARACTERS = EMBEDDED
"""The character limit for a batch, unless one text is longer. Embedding this much takes under a second."""
_FRAME_BYTES = 300
"""The size of a fact's value, excluding its text."""

OnIndexed = Callable[[Sequence[FactRecord], float], None]
"""A metrics callback, called with the records of a batch and its duration in seconds."""


class EmbeddingBudget(NamedTuple):
    """How embedding shares the process with other work.

    `threads` run the model off the event loop. `texts` returns how many texts may be embedded before it is called
    again. Returning 0 stops the work, and any unstored vectors are recomputed later.
    """

    threads: Executor | None = None
    texts: Callable[[], int] = lambda: BATCH


class Indexer:
    """Indexes one partition. Use from a single task."""

    def __init__(  # noqa: PLR0913 -- optional arguments are passed by keyword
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
        """Facts are read from `log`, and their owners from `store`. `indexed` is called after each batch.

        `recheck_seconds` is the minimum interval between reads of the index's checkpoint. It must be 0 unless the index
        updates its checkpoint conditionally, because writing to a lost index would hide the loss. `pass_markers`
        advances an offset past Kafka's transaction markers.
        """
        self._log = log
        self._store = store
        self._vectors = vectors
        self._partition = partition
        self._partitions = partitions
        self._indexed = indexed
        self._recheck_seconds = recheck_seconds

        self._reader = MemoryReader(log, store, partition, pass_markers)
        self._maker = PointMaker(embedder, room.threads, room.texts)
        self._writer = IndexWriter(vectors, partition, select_messages)
        self._lookahead = Lookahead(self._reader, self._maker, self._writer)

        self.offset = -1
        """The offset of the next batch."""
        self.behind = 0
        """The lag after the last batch, in facts."""
        self._next_check = 0.0
        self._is_full = False

    @property
    def failed(self) -> int:
        """The number of texts that could not be embedded."""
        return self._maker.failed

    async def step(self) -> int:
        """Index the next batch and any urgent later changes. Return the number of records in the batch."""
        if time.monotonic() >= self._next_check:
            await self._seek_checkpoint()
            self._next_check = time.monotonic() + self._recheck_seconds

        end = await self._reader.read_projected_offset()
        self.behind = max(end - self.offset, 0)
        if not self.behind:
            return 0

        try:
            if self._is_full:  # Try a small write first, or each retry would embed the batch again.
                await self._writer.check_space()
                self._is_full = False
            return await self._index_batch(end)
        except IndexFull:
            self._is_full = True
            await self._lookahead.apply_removals(self.offset, end)
            raise

    async def prefetch(self) -> bool:
        """Read the next step's records, and return whether there are any. At the end of the log, wait for records."""
        return await self._reader.prefetch(self.offset, BATCH)

    async def _index_batch(self, end: int) -> int:
        """Index the next batch before `end`, the projector's offset, and return the number of records."""
        # 1. Read the records.
        page = await self._reader.take_page(self.offset, BATCH, end)
        available, is_at_end = await self._reader.cut_page(page, end)
        if is_at_end:
            self.offset = end
            self.behind = 0
        records = take_within(available, _BATCH_CHARACTERS, _estimate_characters)
        if not records:
            return 0

        # 2. Look up the owners of the changed memories.
        started_at = time.monotonic()
        batch_end = records[-1].offset + 1
        changed_texts, removed_ids = changes(records)
        texts = await self._reader.attach_scopes(changed_texts) if changed_texts else []
        if (changed_texts or removed_ids) and await self._reader.read_projected_offset() < batch_end:
            return 0  # The views were lost during this step, so retry rather than treat missing rows as deleted.

        # 3. Embed the texts.
        try:
            points = await self._lookahead.embed_batch(texts, batch_end, started_at)
        except Unavailable:
            await self._lookahead.apply_removals(self.offset, end)
            raise
        if points is None:
            return 0

        # 4. Store the points.
        self.offset = await self._writer.commit(records, points, removed_ids)
        self._lookahead.evict(texts, removed_ids)
        self._indexed(records, time.monotonic() - started_at)

        if len(records) == len(available) and page.end >= end:  # Only markers are left.
            self.offset = end
        self.behind = end - self.offset
        if self.behind:
            await self._lookahead.run(end)
        return len(records)

    async def _seek_checkpoint(self) -> None:
        """Resume at the index's checkpoint, after discarding an index that does not match the log.

        Raises Unavailable if the views were built from a different log.
        """
        stored = await self._vectors.load_checkpoint(self._partition) or Checkpoint(0)
        if stored == self._writer.stored:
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
            # Stop here, or memories missing from the views would be treated as deleted and never indexed.
            message = "the views were built from a different log; indexing is paused until a projector rebuilds them"
            raise Unavailable(message)

        self.offset = stored.offset
        self._writer.reset(stored)
        self._lookahead.reset(stored.offset)
        self._reader.drop_prefetched()


async def belongs_to_log(log: Log, partition: int, stored: Checkpoint) -> bool:
    """Return whether an index's checkpoint matches this log. Raises Unavailable."""
    if stored.position == START:  # Checkpoints from 0.3.0 or earlier have only an offset.
        return stored.offset <= await log.end(partition)
    return await matches_log(log, partition, stored)


def _estimate_characters(record: FactRecord) -> int:
    """Estimate from a fact's size how many characters need embedding."""
    return max(0, min(len(record.value or b""), EMBEDDED) - _FRAME_BYTES) if is_about_memory(record) else 0

"""Embed all of a partition's messages in log order, whenever there is no more urgent work.

1. One task tails the log and counts messages, so the backlog is known even when embedding stalls. It queues the first
   few thousand, and rereads the rest later to keep memory usage bounded.
2. Another task embeds them, across owners. It stays behind the `Indexer`, which has checked the views, and reads the
   texts from the views, so an erased message never reaches the model.
3. The checkpoint is saved after each batch. If it moves backwards, the index has lost points, and the feed restarts
   there.
4. Messages that already have a vector are skipped, since a search may have had the `MessageIndexer` embed them.
"""

from __future__ import annotations

import asyncio
import logging
import time
from collections import deque
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from functools import partial
from itertools import islice
from typing import NamedTuple, Protocol, TypeVar

from mnemolog.domain.aggregates.message import MessageAdded, message_of
from mnemolog.domain.erasure.owner import is_visible
from mnemolog.domain.ports.checkpoints import advance_checkpoint
from mnemolog.domain.ports.storage import Checkpoint, Embedder, Log, Point, Row, Scope, Store
from mnemolog.domain.values.errors import Unavailable
from mnemolog.domain.values.packing import take_within
from mnemolog.domain.values.records import FactRecord
from mnemolog.projections.embedding.encoding import advance
from mnemolog.projections.embedding.model_thread import ModelThread
from mnemolog.projections.messages.vectors import MessageVectors, cut_for_model
from mnemolog.projections.vectors.indexer import belongs_to_log
from mnemolog.projections.vectors.message_indexer import encode_messages, make_message_point
from mnemolog.projections.views import keys
from mnemolog.projections.views.erasures import erased_owners
from mnemolog.projections.words.long_texts import process_rows

_log = logging.getLogger(__name__)
_T = TypeVar("_T")
BATCH_MESSAGES = 128
_BATCH_BYTES = 96 << 10
"""The size limit for a batch's facts. It is small because the model's output takes 1.5 kB per token."""
_BATCH_INTERVAL_SECONDS = 0.5
"""Small batches are sent at most this often, because their request overhead exceeds the cost of embedding."""
_QUEUED_MESSAGES = 2_000
_PAGE_FACTS = 500
_CHECKPOINT_FACTS = 1_000
"""If there are no messages, the checkpoint is only saved after this many facts."""
_CHECK_SECONDS = 5.0
"""How often to read the stored checkpoint to detect data loss."""
_POLL_SECONDS = 0.02
_RETRY_SECONDS = 1.0


class FeedCheckpoints(Protocol):
    """Message checkpoints. These are stored in the index, so they are lost along with it."""

    async def load_message_checkpoint(self, partition: int) -> Checkpoint | None:
        """Return the checkpoint up to which a partition's messages are embedded. Raises Unavailable."""

    async def save_message_checkpoint(self, partition: int, checkpoint: Checkpoint) -> None:
        """Move the checkpoint, unless it has changed since it was loaded. Raises Unavailable."""


class _Message(NamedTuple):
    """A message waiting to be embedded, with the size of its fact in bytes and the checkpoint after that fact."""

    tenant: str
    id: str
    size: int
    checkpoint: Checkpoint


class BatchEmbedder:
    """Embeds the batches of all feeds in a process, one at a time."""

    def __init__(self, store: Store, vectors: MessageVectors, embedder: Embedder, thread: ModelThread) -> None:
        self._store = store
        self._vectors = vectors
        self._embedder = embedder
        self._run_step = partial(thread.run_when_idle, advance)
        self._turn = asyncio.Lock()

    async def embed(self, partition: int, batch: Sequence[_Message]) -> None:
        """Embed and store the recallable messages that have no vector. Raises Unavailable."""
        async with self._turn:
            points = await self._make_points(partition, batch)
        if points:
            await self._vectors.add(partition, points)

        projected = await self._store.read_checkpoint(partition)
        if projected is None or projected.offset < batch[-1].checkpoint.offset:
            # Retry later, since missing rows may belong to messages that still exist.
            message = "the views are being rebuilt"
            raise Unavailable(message)

    async def _make_points(self, partition: int, batch: Sequence[_Message]) -> list[Point]:
        rows: list[Row] = []
        scopes = {}
        for tenant in {message.tenant for message in batch}:
            identifiers = [message.id for message in batch if message.tenant == tenant]
            for row in await self._read_unembedded(partition, tenant, identifiers):
                rows.append(row)
                scopes[row["id"]] = Scope(tenant, row["agent"], row["invoker"])

        parts = await process_rows(rows, lambda: {row["id"]: cut_for_model(row) for row in rows})
        texts = {identifier: text for identifier, text in parts.items() if text}
        encodings = await encode_messages(self._embedder, texts, self._run_step)
        return [make_message_point(id_, scopes[id_], encodings[text]) for id_, text in texts.items()]

    async def _read_unembedded(self, partition: int, tenant: str, identifiers: Sequence[str]) -> list[Row]:
        stored_ids = await self._vectors.find_stored(partition, tenant, identifiers)
        row_keys = [keys.message(tenant, identifier) for identifier in identifiers if identifier not in stored_ids]
        if not row_keys:
            return []

        erased_below = await erased_owners(self._store, [partition], tenant)
        rows = await self._store.rows(partition, row_keys)
        return [row for row in rows if row is not None and is_visible(row, erased_below)]


class _Backlog:
    """A partition's messages after a checkpoint. All are counted, but only the oldest are queued."""

    def __init__(self, start: Checkpoint) -> None:
        self.queue = deque[_Message]()
        self.queued_to = start
        """The checkpoint up to which messages were queued. It falls behind `counted_to` when the queue is full."""
        self.counted_to = start.offset
        """The offset up to which the log was read."""
        self.has_grown = asyncio.Event()
        self._unqueued = 0
        """The number of messages that were counted but not queued."""

    @property
    def size(self) -> int:
        return len(self.queue) + self._unqueued

    @property
    def has_overflowed(self) -> bool:
        return self.queued_to.offset < self.counted_to

    def extend(self, records: Sequence[FactRecord]) -> None:
        """Add the records that follow `counted_to`."""
        if self.has_overflowed or len(self.queue) >= _QUEUED_MESSAGES:
            self._unqueued += sum(map(_adds_message, records))
        else:
            self._enqueue(records)
        self.counted_to = records[-1].offset + 1
        self.has_grown.set()

    def refill(self, records: Sequence[FactRecord]) -> None:
        """Queue the records that follow `queued_to`. Compaction may have removed some since they were counted."""
        counted = [record for record in records if record.offset < self.counted_to]
        if counted:
            self._enqueue(counted)
        if len(counted) < len(records):
            # All messages before `counted_to` are now queued.
            self.queued_to = self.queued_to._replace(offset=self.counted_to)

        self._unqueued -= sum(map(_adds_message, counted))
        if not self.has_overflowed:
            self._unqueued = 0

    def _enqueue(self, records: Sequence[FactRecord]) -> None:
        for record in filter(_adds_message, records):
            self.queued_to = advance_checkpoint(self.queued_to, [record])
            identifier = message_of(record.headers["ce_subject"])
            self.queue.append(_Message(record.headers["tenant"], identifier, len(record.value or b""), self.queued_to))
        self.queued_to = advance_checkpoint(self.queued_to, records)


class MessageFeed:
    """Embeds the messages of one partition."""

    def __init__(
        self,
        partition: int,
        logs: tuple[Log, Log],
        checkpoints: FeedCheckpoints,
        embedder: BatchEmbedder,
        get_indexed: Callable[[], int],
    ) -> None:
        """`get_indexed` returns the offset of the partition's `Indexer`.

        One of `logs` tails the log and the other reads the backlog, because seeking a Kafka reader is slow.
        """
        self._partition = partition
        self._tail_log, self._backlog_log = logs
        self._checkpoints = checkpoints
        self._embedder = embedder
        self._get_indexed = get_indexed

        self._backlog = _Backlog(Checkpoint(0))
        self._saved_offset = 0
        self._next_check = 0.0
        self._next_batch = 0.0
        self._urgent_offset = 0

    def hurry(self, offset: int) -> None:
        """Embed messages before this offset without waiting for a full batch, even if they are not read yet."""
        self._urgent_offset = offset
        self._backlog.has_grown.set()

    def count_backlog(self) -> int:
        """Count the messages that the feed has not processed yet."""
        return self._backlog.size

    async def run(self) -> None:
        """Embed until cancelled, retrying while a server is unavailable."""
        while True:
            await self._retry(self._seek_checkpoint)
            await race(self._count_messages(), self._embed_until_loss())

    async def _seek_checkpoint(self) -> None:
        start = await self._checkpoints.load_message_checkpoint(self._partition) or Checkpoint(0)
        if not await belongs_to_log(self._tail_log, self._partition, start):
            start = Checkpoint(0)
        self._backlog = _Backlog(start)
        self._saved_offset = start.offset

    async def _count_messages(self) -> None:
        """Follow the end of the log, and add its messages to the backlog, until cancelled."""
        backlog = self._backlog
        while True:
            records = await self._retry(lambda: self._tail_log.facts(self._partition, backlog.counted_to, _PAGE_FACTS))
            if records:
                backlog.extend(records)
            await asyncio.sleep(0 if len(records) == _PAGE_FACTS else _POLL_SECONDS)

    async def _embed_until_loss(self) -> None:
        while await self._retry(self._step):  # noqa: ASYNC110 -- only yields to other tasks
            await asyncio.sleep(0)

    async def _step(self) -> bool:
        """Embed a batch, or wait for one. Return False if the index has lost points."""
        if time.monotonic() >= self._next_check:
            stored = await self._checkpoints.load_message_checkpoint(self._partition) or Checkpoint(0)
            self._next_check = time.monotonic() + _CHECK_SECONDS
            if stored.offset < self._saved_offset:
                return False

        backlog = self._backlog
        backlog.has_grown.clear()
        if backlog.has_overflowed and len(backlog.queue) < BATCH_MESSAGES:
            backlog.refill(await self._backlog_log.facts(self._partition, backlog.queued_to.offset, _PAGE_FACTS))

        if backlog.queue:
            await self._embed_batch()
        elif backlog.queued_to.offset - self._saved_offset > _CHECKPOINT_FACTS:
            await self._save(backlog.queued_to)
        elif not backlog.has_overflowed:
            await self._wait_for_messages(_CHECK_SECONDS)
        return True

    async def _wait_for_messages(self, seconds: float) -> None:
        with suppress(TimeoutError):
            async with asyncio.timeout(min(seconds, _CHECK_SECONDS)):
                await self._backlog.has_grown.wait()

    async def _embed_batch(self) -> None:
        """Embed the next queued messages that the `Indexer` has already passed, or wait briefly for a fuller batch."""
        queue = self._backlog.queue
        indexed_offset = self._get_indexed()
        ready = [message for message in islice(queue, BATCH_MESSAGES) if message.checkpoint.offset <= indexed_offset]
        batch = take_within(ready, _BATCH_BYTES, lambda message: message.size)
        has_room = len(batch) == len(ready) < BATCH_MESSAGES
        is_urgent = queue[0].checkpoint.offset <= self._urgent_offset
        if not batch or (has_room and not is_urgent and time.monotonic() < self._next_batch):
            # The indexer does not signal progress, so poll.
            is_all_ready = len(ready) == len(queue) and not self._backlog.has_overflowed
            await self._wait_for_messages(self._next_batch - time.monotonic() if is_all_ready else _POLL_SECONDS)
            return

        self._next_batch = time.monotonic() + _BATCH_INTERVAL_SECONDS
        await self._embedder.embed(self._partition, batch)
        await self._save(batch[-1].checkpoint)
        # Dequeue messages last, so that a failed batch is retried.
        for _ in batch:
            queue.popleft()

    async def _save(self, checkpoint: Checkpoint) -> None:
        await self._checkpoints.save_message_checkpoint(self._partition, checkpoint)
        self._saved_offset = checkpoint.offset

    async def _retry(self, attempt: Callable[[], Awaitable[_T]]) -> _T:
        """Retry `attempt` until it stops raising Unavailable. Repeated errors are only logged once."""
        last_error = ""
        while True:
            try:
                return await attempt()
            except Unavailable as error:
                if last_error != str(error):
                    _log.warning("partition %d: cannot embed messages: %s; retrying", self._partition, error)
                last_error = str(error)

            # The index may have been lost in the outage, so the next step reads its checkpoint.
            self._next_check = 0.0
            await asyncio.sleep(_RETRY_SECONDS)


async def race(*jobs: Awaitable[None]) -> None:
    """Run jobs until one finishes, then cancel the rest. Unlike in a task group, errors are not wrapped."""
    tasks = [asyncio.ensure_future(job) for job in jobs]
    try:
        done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
    for task in done:
        task.result()


def _adds_message(record: FactRecord) -> bool:
    return record.value is not None and record.headers.get("ce_type") == MessageAdded.TYPE

"""Read committed records from a single partition, starting at any offset and without duplicates.

1. A read that returns fewer records than its limit has reached the end of what was committed at some moment during the
   read. So the facts of a command, which are committed together, are returned together unless the limit separates them.
2. A read returns nothing only if the broker has confirmed that there is nothing, and the read has reached the end that
   the caller knows of. So a slow broker does not look like the end. Markers and aborted records are skipped.
3. A transaction's marker follows its records. The read after a page, and the first read after `known_end` has grown,
   return empty as soon as they have passed the marker. So callers soon learn that the views are up to date. No read
   looks for a marker if the partition ends with its records, or if the caller has used `pass_markers`.
4. Between reads at the end, fetching is paused, so an idle partition costs nothing.
5. A fetch is as large as the read's limit suggests, and at least one of the writer's batches. A read that moves forward
   within the fetched records fetches nothing. Only large, consecutive reads fetch ahead.
6. Large pages are returned one at a time per event loop. Callers process a page without yielding, so with a backlog in
   many partitions, connections would otherwise time out before the loop serves them.

A *marker* is the control record that ends a Kafka transaction. It uses an offset, but consumers never see it.
"""

from __future__ import annotations

import asyncio
import time
from bisect import bisect_left
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from weakref import WeakValueDictionary

from aiokafka import AIOKafkaConsumer, TopicPartition
from aiokafka.errors import KafkaError, OffsetOutOfRangeError

from mnemolog.domain.values.errors import Unavailable
from mnemolog.domain.values.records import is_full_page, page_of
from mnemolog.domain.values.topics import FACTS
from mnemolog.workers.log.kafka.cluster import FETCH_BYTES, Cluster, close_quietly
from mnemolog.workers.log.kafka.internals.members import set_fetch_bytes
from mnemolog.workers.log.kafka.offsets import fetch_ends
from mnemolog.workers.log.kafka.records import FetchedRecord

_MARKER_WAIT_SECONDS, _MARKER_POLL_SECONDS = 0.5, 0.02
"""How long to wait for a transaction marker after its records, and how often to poll for it."""
_SILENCE_SECONDS = 30.0
"""How long a read waits for an unresponsive broker."""
_RECORD_BYTES = 2_100
"""The estimated size of a record, used to size the first fetch."""
_FRESH_SECONDS = 5.0
"""How long fetched records are cached. This is short because the broker may delete them in the meantime."""
# Pages larger than this are returned one at a time, with a short pause to let the event loop run (rule 6).
_LARGE_PAGE_BYTES = 32 << 10
_BETWEEN_TURNS_SECONDS = 0.001
_turns: WeakValueDictionary[asyncio.AbstractEventLoop, asyncio.Lock] = WeakValueDictionary()


class PartitionReader:
    """Reads one partition. Concurrent reads are serialised."""

    def __init__(
        self,
        cluster: Cluster,
        topic: str,
        partition: int,
        admit: Callable[[FetchedRecord], bool] | None = None,
        *,
        isolation: str = "read_committed",
    ) -> None:
        """Set up the reader; the first read connects. Records that `admit` rejects are skipped, like markers."""
        self._admit = admit
        self._isolation = isolation
        self._cluster = cluster
        self._tp = TopicPartition(cluster.topic(topic), partition)
        self._consumer: AIOKafkaConsumer | None = None
        self._lock = asyncio.Lock()

        self._fetched: list[FetchedRecord] = []
        self._fetched_at = 0.0
        self._start = self._next = -1
        self._position = -1
        """The consumer's position after the last fetch.

        Any offsets between `_fetched` and this position were skipped.
        """
        self._unmarked = False
        """Whether more offsets, such as a transaction marker, follow the records of the previous read."""
        self._known_end = 0

    async def read(self, start: int, limit: int, known_end: int = 0) -> Sequence[FetchedRecord]:
        """Return up to `limit` records from offset `start`, waiting briefly if there are none. Raises Unavailable.

        1. Seek, unless the previous read ended at `start` or has already fetched the requested records.
        2. Collect records until there are enough, or until the position has reached both `known_end` and the end in the
           broker's latest answer.
        3. If there are no records, wait up to `poll` seconds for one. Always wait for the broker to respond.
        """
        async with self._lock:
            with self._translate_errors():
                try:
                    page = await self._read(start, limit, known_end)
                except OffsetOutOfRangeError:
                    page = await self._read_out_of_range(start, limit, known_end)

        if sum(len(record.value or b"") for record in page) > _LARGE_PAGE_BYTES:
            async with _turns.setdefault(asyncio.get_running_loop(), asyncio.Lock()):
                await asyncio.sleep(_BETWEEN_TURNS_SECONDS)
        return page

    async def fetch_end(self) -> int:
        """Return the partition's confirmed end, to be passed to `read`. Raises Unavailable."""
        async with self._lock:
            with self._translate_errors():
                return (await fetch_ends(await self._open(), [self._tp]))[self._tp]

    def pass_markers(self, offset: int) -> int:
        """Advance `offset` past the transaction markers seen by the previous read, if that read ended at `offset`."""
        if self._fetched and self._fetched[-1].offset + 1 == offset == self._next:
            offset = self._next = self._position
            self._unmarked = self.high_watermark > offset
        return offset

    def reset(self) -> None:
        """Discard the prefetched records and pause fetching, so that the next read asks the broker again.

        Do not call this while a read is in progress.
        """
        has_read = self._start >= 0
        if self._consumer is not None and has_read:
            self._consumer.pause(self._tp)
        self._fetched = []
        self._start = self._next = self._position = -1
        self._unmarked = False
        self._known_end = 0

    @property
    def high_watermark(self) -> int:
        """The high watermark last reported by the broker, including records blocked by an open transaction."""
        return (self._consumer.highwater(self._tp) or 0) if self._consumer else 0

    async def close(self) -> None:
        """Close the consumer."""
        if self._consumer is not None:
            await close_quietly(self._consumer.stop)
            self._consumer = None

    @contextmanager
    def _translate_errors(self) -> Iterator[None]:
        try:
            yield
        except KafkaError as error:
            message = f"{self._tp.topic} partition {self._tp.partition} cannot be read: {error!r}"
            raise Unavailable(message) from error

    async def _open(self) -> AIOKafkaConsumer:
        if self._consumer is None:
            consumer = await self._cluster.start_client(self._cluster.consumer(isolation=self._isolation))
            consumer.assign([self._tp])
            self._consumer = consumer
        return self._consumer

    async def _read(self, start: int, limit: int, known_end: int) -> Sequence[FetchedRecord]:
        consumer = await self._open()
        records = self._fetched[bisect_left(self._fetched, start, key=lambda record: record.offset) :]

        # A caller that repeats a read wants the broker's current data, so the cache is bypassed.
        is_consecutive = start == self._next or (start > self._start and is_full_page(records, limit))
        is_stale = bool(records) and time.monotonic() - self._fetched_at > _FRESH_SECONDS
        if is_stale or not is_consecutive:
            records = []
            consumer.seek(self._tp, start)

        # If the fetch fails, the cache stays empty, and the next read seeks.
        self._fetched = []
        self._start = start
        self._next = -1
        await self._fill_page(consumer, records, limit, known_end)

        fetches_ahead = is_consecutive and limit * _RECORD_BYTES >= FETCH_BYTES
        if not fetches_ahead:
            consumer.pause(self._tp)

        page = page_of(records, limit)
        self._fetched = records
        self._next = page[-1].offset + 1 if page else start
        self._unmarked = bool(page) and self.high_watermark > self._next
        return page

    async def _fill_page(
        self, consumer: AIOKafkaConsumer, records: list[FetchedRecord], limit: int, known_end: int
    ) -> None:
        """Append to `records` until they fill a page, or the partition has ended."""
        expects_marker = self._unmarked or known_end > max(self._known_end, self._start)
        self._known_end = known_end
        previous_poll = consumer.last_poll_timestamp(self._tp)
        wait_start = time.monotonic()
        fetch_bytes = min(limit * _RECORD_BYTES, FETCH_BYTES)
        may_wait = not records  # Cached records may already reach the end, so the first fetch does not wait.

        while not is_full_page(records, limit):
            # Markers advance the position without completing a fetch, so we have to poll for them.
            marker_is_due = expects_marker and time.monotonic() - wait_start < _MARKER_WAIT_SECONDS
            timeout = min(self._cluster.poll, _MARKER_POLL_SECONDS if marker_is_due else _SILENCE_SECONDS)
            has_fetched = await self._fetch(consumer, records, fetch_bytes, timeout if may_wait else 0)
            may_wait = True
            fetch_bytes = min(2 * fetch_bytes, FETCH_BYTES)

            # Only trust the end once the broker has responded, so that a slow broker is not mistaken for the end.
            waited = time.monotonic() - wait_start
            position = self._position = await consumer.position(self._tp)
            has_answered = waited >= self._cluster.poll and consumer.last_poll_timestamp(self._tp) != previous_poll
            has_passed_marker = marker_is_due and position > self._start
            is_alive = records or has_fetched or has_answered or has_passed_marker
            if is_alive and position >= max(known_end, consumer.last_stable_offset(self._tp) or 0):
                consumer.pause(self._tp)
                return

            if has_fetched:
                wait_start = time.monotonic()
            elif waited > _SILENCE_SECONDS:
                message = (
                    f"{self._tp.topic} partition {self._tp.partition} has not responded for {_SILENCE_SECONDS:.0f} s;"
                    f" check the brokers, and any fetch quota (consumer_byte_rate) of {self._cluster.client_id}"
                )
                raise Unavailable(message)

    async def _fetch(
        self, consumer: AIOKafkaConsumer, records: list[FetchedRecord], max_bytes: int, wait_seconds: float
    ) -> bool:
        """Fetch once and append the admitted records.

        Return whether any records arrived, even if they were filtered.
        """
        set_fetch_bytes(consumer, max_bytes)
        consumer.resume(self._tp)
        fetched = await consumer.getmany(self._tp, timeout_ms=round(wait_seconds * 1_000))
        if not fetched:
            return False

        records.extend(filter(self._admit, fetched[self._tp]) if self._admit else fetched[self._tp])
        self._fetched_at = time.monotonic()
        return True

    async def _read_out_of_range(self, start: int, limit: int, known_end: int) -> Sequence[FetchedRecord]:
        """Repeat a read whose offset the broker does not have.

        If `start` was deleted, read from the first offset that the log still has. If `start` is after the confirmed end
        of the log, return nothing. Raises Unavailable if the deleted records are facts.
        """
        consumer = await self._open()
        consumer.pause(self._tp)
        first = (await consumer.beginning_offsets([self._tp]))[self._tp]
        if first <= start:
            # If the broker has been replaced, this lookup also moves the consumer to the real leader.
            end = (await fetch_ends(consumer, [self._tp]))[self._tp]
            if start < end:
                return await self._read(start, limit, end)
            await asyncio.sleep(self._cluster.poll)
            return []
        is_facts = self._tp.topic == self._cluster.topic(FACTS)
        if is_facts and (loss := self._cluster.explain_lost_facts(self._tp.partition, first)):
            raise Unavailable(loss)
        return await self._read(first, limit, known_end)

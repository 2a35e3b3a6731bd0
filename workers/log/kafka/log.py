"""A Kafka implementation of the `Log` port.

1. Reads return committed records from explicit offsets, without a consumer group: the caller keeps the positions.
2. `take` fences the previous sequencer. `commit` is one Kafka transaction; after a failure, call `take` again.
3. Once this object has committed records or returned an end offset, its reads reach at least that far. An end is
   never old, because it is confirmed with the partition's replicas (`offsets.py`). A read alone can be old, so ask
   for the end before concluding that a record does not exist.
4. Timestamps come from the broker, have millisecond precision, and may go backwards. `decide` makes them increase
   within each stream.
5. `forget` does nothing here: commands are deleted by their topic's retention, which counts towards the time that an
   erasure may take. Facts are deleted when Kafka's compaction reaches their tombstones.
6. Records of the fact topic that are not facts, or that the operator has set aside, are skipped and recorded.
7. The commands of a cancelled `append` are delivered within about ten seconds, or discarded.
8. The first transaction after `take` is committed only if no fact lies between the end that `take` saw and its own
   facts. Only the real leader can acknowledge a write, so this holds even if several brokers have agreed on an old end.

Each role in a process needs its own `KafkaLog`, or the roles would move each other's readers.
"""

from __future__ import annotations

import asyncio
import time
from collections import defaultdict
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from functools import partial

from aiokafka import AIOKafkaConsumer, AIOKafkaProducer, TopicPartition
from aiokafka.errors import KafkaError, MessageSizeTooLargeError, TopicAuthorizationFailedError

from mnemolog.domain.values.errors import Corrupt, Fenced, Malformed, MissedFacts, Unavailable
from mnemolog.domain.values.records import CommandRecord, FactRecord, OutcomeRecord, Transaction, is_stray
from mnemolog.domain.values.topics import COMMANDS, DEAD_LETTERS, FACTS, OUTCOMES
from mnemolog.workers.log.kafka.cluster import Cluster, close_quietly, limit_wait
from mnemolog.workers.log.kafka.offsets import fetch_ends
from mnemolog.workers.log.kafka.reader import PartitionReader
from mnemolog.workers.log.kafka.records import (
    FetchedRecord,
    command_of,
    fact_of,
    group_by_topic,
    headers_of,
    outcome_of,
)
from mnemolog.workers.log.kafka.topics import fetch_topics, inspect
from mnemolog.workers.log.kafka.transaction import Writer

USED = frozenset({COMMANDS, FACTS, OUTCOMES})
"""The topics needed to write commands and read their outcomes."""
_MARKER_WAIT_SECONDS = 30.0
_MARKER_POLL_SECONDS = 0.001
"""The timeout and the poll interval when waiting for this process's own transaction markers."""
_DELIVERY_SECONDS = 120.0
"""The timeout of `append`, for callers that have none of their own."""
_ABANDONED_SECONDS = 5.0
"""How long to wait for the delivery of abandoned commands before closing their producer."""
_REPORTED_STRAYS = 1_000
"""The maximum number of skipped records (rule 6) remembered per partition."""
_LETTERS_AT_ONCE = 2_000


class KafkaLog:
    """A log stored in a Kafka cluster. All coroutines must run on the event loop that called `start`."""

    def __init__(self, cluster: Cluster, for_facts: Cluster | None = None) -> None:
        """`for_facts` optionally provides separate settings for reading facts. Call `start` to connect."""
        self._cluster = cluster
        self._for_facts = for_facts or cluster
        self._offset_consumer: AIOKafkaConsumer | None = None
        self._appending: AIOKafkaProducer | None = None
        self._discarding: set[asyncio.Task[None]] = set()
        """The running tasks of `_discard_if_stuck`, which `close` waits for."""
        self._opening = asyncio.Lock()
        self._readers: dict[tuple[str, int], PartitionReader] = {}
        self._writers: dict[int, Writer] = {}
        self._ends: dict[tuple[str, int], int] = {}
        """The offset that reads must reach, keyed by topic and partition (rule 3)."""
        self._taken_at: dict[int, int] = {}
        """The end of the facts that `take` saw in each partition, until the first commit (rule 8)."""
        self._strays: dict[int, set[int]] = defaultdict(set)

    async def start(self, needed: frozenset[str] = USED, *, wait: float = 0) -> None:
        """Connect, and check that the `needed` topics exist and are configured safely. Raises Unavailable.

        Waits up to `wait` seconds for missing topics to appear.
        """
        await inspect(self._cluster, needed, wait)
        try:
            await self._get_consumer()
        except KafkaError as error:
            message = (
                f"cannot read from Kafka at {self._cluster.servers}: {error!r}; check the brokers, and the"
                " MNEMOLOG_KAFKA* settings"
            )
            raise Unavailable(message) from error

    async def close(self) -> None:
        """Close all clients, so that other processes can take over. `release` may be called concurrently."""
        while self._writers:
            await self._writers.popitem()[1].close()
        while self._readers:
            await self._readers.popitem()[1].close()
        for client in (self._offset_consumer, self._appending):
            if client is not None:
                await close_quietly(client.stop)
        self._offset_consumer = self._appending = None
        await asyncio.gather(*self._discarding)

    async def release(self, partition: int) -> None:
        """Close the clients of a partition that another process has taken over."""
        if writer := self._writers.pop(partition, None):
            await writer.close()
        for reader_key in [key for key in self._readers if key[1] == partition]:
            await self._readers.pop(reader_key).close()

    def reset_reads(self) -> None:
        """Discard all prefetched records and cached end offsets, but keep the connections.

        The next reads then behave as they would on a new `KafkaLog`.
        """
        self._ends.clear()
        for reader in self._readers.values():
            reader.reset()

    # ---- commands ----------------------------------------------------------------------------------------------------

    async def append(self, partition: int, commands: Sequence[CommandRecord]) -> Sequence[int]:
        """Append commands and return their offsets, in order, once all in-sync replicas have them.

        Raises Malformed if a command is too large for the topic. Raises Unavailable if it is unknown which commands
        were appended; a retry is safe.
        """
        topic = self._cluster.topic(COMMANDS)
        producer: AIOKafkaProducer | None = None
        try:
            producer = await self._get_producer()
            async with limit_wait(_DELIVERY_SECONDS, "acknowledgement"):
                offsets = await self._deliver(producer, partition, commands)
        except MessageSizeTooLargeError as error:
            message = (
                f"a command is larger than {topic} allows: {error}; raise its max.message.bytes, or split the command"
            )
            raise Malformed(message) from error
        except KafkaError as error:
            if producer is not None:
                await self._drop(producer)
            message = f"{topic} partition {partition} did not accept the commands: {error!r}; send them again"
            raise Unavailable(message) from error

        if min(offsets, default=0) < 0:  # After a retry, the broker may no longer know a batch's offsets.
            message = f"{topic} partition {partition} returned no offsets for the commands; send them again"
            raise Unavailable(message)
        return offsets

    async def _deliver(
        self, producer: AIOKafkaProducer, partition: int, commands: Sequence[CommandRecord]
    ) -> list[int]:
        """Send commands and return their offsets. If interrupted, discard any that are not delivered soon."""
        topic = self._cluster.topic(COMMANDS)
        deliveries = []
        try:
            for command in commands:
                key = command.key.encode()
                headers = headers_of(command.headers)
                deliveries.append(
                    await producer.send(topic, command.value, key=key, partition=partition, headers=headers)
                )
            if deliveries:
                await asyncio.wait(deliveries)  # Unlike `gather`, this does not propagate cancellation.
            return [delivery.result().offset for delivery in deliveries]
        except (Exception, asyncio.CancelledError):
            discarding = asyncio.create_task(self._discard_if_stuck(producer, deliveries), name="mnemolog-discard")
            self._discarding.add(discarding)
            discarding.add_done_callback(self._discarding.discard)
            raise

    async def _discard_if_stuck(self, producer: AIOKafkaProducer, deliveries: Sequence[asyncio.Future[object]]) -> None:
        """Close a producer if it does not deliver these abandoned commands soon.

        An idempotent producer retries forever and cannot drop individual records, so after a network outage it could
        undo newer writes and erasures. Other appends stuck in this producer raise Unavailable, and their callers retry.
        """
        try:
            async with asyncio.timeout(_ABANDONED_SECONDS):
                await asyncio.gather(*deliveries)
        except (TimeoutError, KafkaError):
            await self._drop(producer)

    async def commands(self, partition: int, start: int, limit: int) -> Sequence[CommandRecord]:
        """Return up to `limit` commands starting at offset `start`, waiting briefly if there are none."""
        return [command_of(record) for record in await self._read(COMMANDS, partition, start, limit)]

    async def bounds(self, partition: int, topic: str = COMMANDS) -> tuple[int, int]:
        """Return the offset of the oldest retained command, and the offset after the last committed command.

        Later reads are guaranteed to reach that end offset. Raises Unavailable if Kafka does not respond.
        """
        known_end = self._ends.get((topic, partition))
        async with self._look_up(topic, partition) as (consumer, tp):
            firsts, ends = await asyncio.gather(consumer.beginning_offsets([tp]), fetch_ends(consumer, [tp]))
        self._replace_end(topic, partition, known_end, ends[tp])
        return firsts[tp], ends[tp]

    # ---- facts and outcomes ------------------------------------------------------------------------------------------

    async def facts(self, partition: int, start: int, limit: int) -> Sequence[FactRecord]:
        """Return up to `limit` fact records starting at offset `start`, waiting briefly if there are none."""
        return [fact_of(record) for record in await self._read(FACTS, partition, start, limit)]

    def pass_markers(self, partition: int, offset: int) -> int:
        """Advance `offset` past any transaction markers that the last read of facts found there."""
        reader = self._readers.get((FACTS, partition))
        return reader.pass_markers(offset) if reader else offset

    async def end(self, partition: int) -> int:
        """Return the offset after the last committed record of the fact topic.

        Kafka reports the offset of the first open transaction; after `take`, none is open. If this process has
        committed a transaction whose markers are not written yet, wait for them. Raises Unavailable if the end is then
        still lower than before, which means that Kafka has lost records.
        """
        deadline = time.monotonic() + _MARKER_WAIT_SECONDS
        while True:
            known_end = self._ends.get((FACTS, partition))
            end = await self._fetch_end(partition)
            if partition not in self._writers or end >= (known_end or 0):
                self._replace_end(FACTS, partition, known_end, end)
                return end

            if time.monotonic() > deadline:
                message = (
                    f"{self._cluster.topic(FACTS)} partition {partition} ends at offset {end}, but had reached"
                    f" {known_end}: Kafka has lost records; see docs/kafka/recovery.md"
                )
                raise Unavailable(message)
            await asyncio.sleep(_MARKER_POLL_SECONDS)

    async def peek_end(self, partition: int) -> int:
        """Like `end`, but the result may be old, although never lower than an earlier one unless records were lost.

        This saves a request for callers that poll the log, and only use the end to decide whether to read on.
        """
        end = await self._fetch_end(partition, confirm=False)
        if end < self._ends.get((FACTS, partition), 0):
            return await self.end(partition)
        self._ends[FACTS, partition] = end
        return end

    async def check_beginning(self, partition: int) -> None:
        """Raise Corrupt if the partition's first facts were deleted, which compaction never does.

        Raises Unavailable.
        """
        async with self._look_up(FACTS, partition) as (consumer, tp):
            first = (await consumer.beginning_offsets([tp]))[tp]
        if loss := self._cluster.explain_lost_facts(partition, first):
            raise Corrupt(loss)

    async def outcomes(self, partition: int, start: int, limit: int) -> Sequence[tuple[int, OutcomeRecord]]:
        """Return up to `limit` outcomes and their offsets, starting at `start`. Waits briefly if there are none."""
        return [outcome_of(record) for record in await self._read(OUTCOMES, partition, start, limit)]

    # ---- what is neither a command nor a fact ------------------------------------------------------------------------

    def list_strays(self, partition: int) -> Sequence[int]:
        """Return up to 1,000 offsets in the fact topic that reads have skipped."""
        return sorted(self._strays[partition])

    async def find_dead_letters(self, partition: int) -> set[str]:
        """Return a partition's dead letter keys, or an empty set without read permission. Raises Unavailable."""
        keys: set[str] = set()
        if not await fetch_topics(self._cluster, [DEAD_LETTERS]):
            return keys

        try:
            start, end = await self.bounds(partition, DEAD_LETTERS)
            while start < end and (page := await self._read(DEAD_LETTERS, partition, start, _LETTERS_AT_ONCE)):
                keys.update((letter.key or b"").decode("utf-8", "replace") for letter in page)
                start = page[-1].offset + 1
        except Unavailable as error:
            if not isinstance(error.__cause__, TopicAuthorizationFailedError):
                raise
        return keys

    def _admit_fact(self, partition: int, record: FetchedRecord) -> bool:
        """Return whether a fact record should be passed to readers. Skipped offsets are saved for `list_strays`."""
        if not is_stray(record.key, record.headers) and (partition, record.offset) not in self._cluster.skipped:
            return True
        if len(self._strays[partition]) < _REPORTED_STRAYS:
            self._strays[partition].add(record.offset)
        return False

    # ---- the sequencer -----------------------------------------------------------------------------------------------

    async def take(self, partition: int) -> None:
        """Take over a partition by fencing the previous sequencer and aborting its open transaction."""
        if writer := self._writers.pop(partition, None):
            await writer.close()
        # If opening fails, the next attempt reverts to the default timeout. An increased timeout could exceed the
        # brokers' transaction.max.timeout.ms and block the partition forever.
        writer = Writer(self._cluster, partition, previous=writer)
        await writer.open()
        self._writers[partition] = writer
        for topic in (FACTS, COMMANDS):
            # Forget the cached end offset. All transactions are complete by now, so waiting cannot bring back a missing
            # record.
            self._ends.pop((topic, partition), None)
        self._taken_at[partition] = 0  # If the lookup fails, no commit may follow the existing facts.
        self._taken_at[partition] = await self.end(partition)

    async def commit(self, partition: int, transaction: Transaction) -> int:
        """Commit the results of a batch as one transaction and return the offset after its last fact record.

        That offset is occupied by the transaction marker. Raises Fenced if this process does not own the partition,
        and MissedFacts if rule 8 forbids the commit.
        """
        records = group_by_topic(transaction)
        if partition not in self._writers:
            message = f"this process is not the sequencer of partition {partition}"
            raise Fenced(message)

        check = partial(self._refuse_missed_facts, partition) if partition in self._taken_at else None
        ends = await self._writers[partition].commit(records, check)
        self._taken_at.pop(partition, None)
        for topic, end in ends.items():
            self._ends[topic, partition] = max(end, self._ends.get((topic, partition), 0))
        return ends[FACTS]

    async def _refuse_missed_facts(self, partition: int, landed_at: int) -> None:
        """Raise MissedFacts if the log has facts between the end offset that `take` saw and our own first fact.

        That would mean that the sequencer has not replayed the whole log.
        """
        taken_at = self._taken_at[partition]
        if landed_at == taken_at:
            return
        if landed_at > taken_at and await self._find_next_fact(partition, taken_at, landed_at + 1) == landed_at:
            return
        message = (
            f"Kafka reported that {self._cluster.topic(FACTS)} partition {partition} ends at offset {taken_at}, but it"
            f" ends at {landed_at}, so the facts must be replayed again; a broker may be cut off from its cluster"
        )
        raise MissedFacts(message)

    async def _find_next_fact(self, partition: int, start: int, known_end: int) -> int | None:
        """Return the offset of the first fact at or after `start`, even if its transaction is open or was aborted.

        We read uncommitted records because Redpanda begins a transaction with a marker. A `read_committed` consumer
        would stop at that marker and wait for our own commit.
        """
        admit = partial(self._admit_fact, partition)
        reader = PartitionReader(self._for_facts, FACTS, partition, admit, isolation="read_uncommitted")
        try:
            return next((record.offset for record in await reader.read(start, 1, known_end)), None)
        finally:
            await reader.close()

    # ---- offsets -----------------------------------------------------------------------------------------------------

    @asynccontextmanager
    async def _look_up(self, topic: str, partition: int) -> AsyncIterator[tuple[AIOKafkaConsumer, TopicPartition]]:
        """Provide the consumer for looking up a partition's offsets, and raise its errors as Unavailable."""
        tp = TopicPartition(self._cluster.topic(topic), partition)
        try:
            yield await self._get_consumer(), tp
        except KafkaError as error:
            message = (
                f"cannot get the offsets of {tp.topic} partition {partition}: {error!r}; check the brokers, "
                "and run `mnemolog topics check`"
            )
            raise Unavailable(message) from error

    async def _fetch_end(self, partition: int, *, confirm: bool = True) -> int:
        async with self._look_up(FACTS, partition) as (consumer, tp):
            return (await fetch_ends(consumer, [tp], confirm=confirm))[tp]

    def _replace_end(self, topic: str, partition: int, previous: int | None, end: int) -> None:
        """Record a confirmed end offset, which later reads must reach.

        `previous` is the end that was cached when the lookup began. If it is still cached, `end` replaces it even if
        `end` is lower, as it is after Kafka has lost records. If another end was recorded in the meantime, the higher
        of the two is kept.
        """
        current = self._ends.get((topic, partition))
        self._ends[topic, partition] = end if current == previous else max(end, current or 0)

    # ---- clients -----------------------------------------------------------------------------------------------------

    async def _read(self, topic: str, partition: int, start: int, limit: int) -> Sequence[FetchedRecord]:
        reader = self._readers.get((topic, partition))
        if reader is None:
            admit = partial(self._admit_fact, partition) if topic == FACTS else None
            cluster = self._for_facts if topic == FACTS else self._cluster
            reader = self._readers[topic, partition] = PartitionReader(cluster, topic, partition, admit)
        return await reader.read(start, limit, self._ends.get((topic, partition), 0))

    async def _get_consumer(self) -> AIOKafkaConsumer:
        async with self._opening:
            if self._offset_consumer is None:
                self._offset_consumer = await self._cluster.start_client(self._cluster.consumer())
            return self._offset_consumer

    async def _get_producer(self) -> AIOKafkaProducer:
        async with self._opening:
            if self._appending is None:
                self._appending = await self._cluster.start_client(self._cluster.producer())
            return self._appending

    async def _drop(self, producer: AIOKafkaProducer) -> None:
        """Close this producer, so that the next append opens a new one.

        The producer's sequence numbers may have a gap, after which the broker would reject every record.
        """
        if producer == self._appending:
            self._appending = None
            await close_quietly(producer.stop)

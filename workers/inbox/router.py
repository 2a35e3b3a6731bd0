"""Forward one partition of the inbox to the command topic.

1. A batch is acknowledged by Kafka before its offset is committed, and before the next is sent. So nothing is lost, and
   records with one key reach each sequencer in their order.
2. It uses no transactions: an open one of a killed router would hold up every partition of the command topic. Instead,
   a start looks there for what was forwarded after the last commit. What it misses, such as the late batch of a frozen
   router, the sequencer recognises by its id.
3. A refused record becomes a dead letter, and delays no other.
4. An inbox that was made again, or has lost its end, uses offsets again. The router then finds its place by the time.
"""

from __future__ import annotations

import asyncio
import logging
import secrets
import time
from collections.abc import AsyncIterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager

from aiokafka import AIOKafkaConsumer, AIOKafkaProducer, TopicPartition
from aiokafka.errors import KafkaError

from mnemolog.domain.codec import Encode
from mnemolog.domain.inbox import ORIGIN, TOO_LARGE, admit_record, make_dead_letter, parse_origin
from mnemolog.domain.values.errors import Unavailable
from mnemolog.domain.values.ids import partition_of
from mnemolog.domain.values.outcomes import Reason, Rejected
from mnemolog.domain.values.records import CommandRecord
from mnemolog.domain.values.rules import COMMAND_LIMIT, Rules
from mnemolog.domain.values.topics import COMMANDS, DEAD_LETTERS, INBOX
from mnemolog.workers.inbox.offsets import GROUP, fetch_commits
from mnemolog.workers.log.kafka_cluster import Cluster, let_go
from mnemolog.workers.log.kafka_reader import PartitionReader
from mnemolog.workers.log.kafka_records import ProducedRecord, command_of, encode_dead_letter, headers_of

_log = logging.getLogger(__name__)
_BATCH_RECORDS = 200
_CLOCK_SKEW_MS = 10_000
"""Milliseconds by which the clocks of routers and brokers may differ."""
_RECOMMIT_SECONDS = 10.0
"""Seconds after which an idle router commits again: Kafka forgets old offsets, and a frozen router may set one back."""


@asynccontextmanager
async def open_router(cluster: Cluster, partition: int, rules: Rules, encode: Encode) -> AsyncIterator[Router]:
    """Provide a router at its committed offset. After Unavailable, open another: it may have sent half a batch."""
    try:
        async with AsyncExitStack() as stack:
            offsets = await cluster.start_client(cluster.consumer(group=GROUP))
            stack.push_async_callback(let_go, offsets.stop)
            producer = await cluster.start_client(cluster.producer())
            stack.push_async_callback(let_go, producer.stop)
            router = Router(cluster, partition, rules, encode, offsets, producer)
            stack.push_async_callback(router.close)
            await router.start()
            yield router
    except KafkaError as error:
        message = f"{cluster.topic(INBOX)} partition {partition} cannot be forwarded: {error!r}"
        raise Unavailable(message) from error


class Router:
    """Forwards one partition; used by one task. `position` is the first offset that is not forwarded yet."""

    def __init__(
        self,
        cluster: Cluster,
        partition: int,
        rules: Rules,
        encode: Encode,
        offsets: AIOKafkaConsumer,
        producer: AIOKafkaProducer,
    ) -> None:
        """`encode` signs where the rules require it; `offsets` only asks for offsets and commits them."""
        self._cluster = cluster
        self._tp = TopicPartition(cluster.topic(INBOX), partition)
        self._rules = rules
        self._encode = encode
        self._offsets = offsets
        self._producer = producer
        self._reader = PartitionReader(cluster, INBOX, partition)
        self._forwarded: set[tuple[int, str]] = set()
        """Offset and command id of what an earlier router has forwarded beyond its last commit."""
        self._since = self._end = self.position = 0
        self._committed = time.monotonic()
        self.refused = 0

    async def start(self) -> None:
        """Go to the committed offset, and find out what was forwarded after it."""
        self._offsets.assign([self._tp])
        self._offsets.seek(self._tp, 0)
        self._offsets.pause(self._tp)
        self.position = await self._offsets.committed(self._tp) or 0
        self._end = (await self._offsets.end_offsets([self._tp]))[self._tp]
        if self.position > self._end:
            await self._rewind_position()
        if self.position < self._end and (pending := await self._reader.read(self.position, 1, self._end)):
            self._since = max(await self._fetch_commit_time(), pending[0].timestamp)
            await self._find_forwarded()

    @property
    def acknowledged_end(self) -> int:
        """The offset after all records that Kafka is known to have, also those behind an open transaction."""
        return self._reader.high_watermark

    async def close(self) -> None:
        """Close the reader."""
        await self._reader.close()

    async def step(self) -> Sequence[CommandRecord]:
        """Forward the next batch and return its records; wait a little if there are none."""
        fetched = await self._reader.read(self.position, _BATCH_RECORDS, self._end)
        records = [command_of(record) for record in fetched]
        next_offset = records[-1].offset + 1 if records else max(self.position, self._end)  # passes markers
        if not records:
            await self._update_end()
        if (records[0].offset if records else next_offset) > self.position:
            await self._report_loss()
        # The batch is sent before its offset is committed, so a crash in between loses nothing.
        await self._forward(records)
        if next_offset > self.position or time.monotonic() - self._committed > _RECOMMIT_SECONDS:
            await self._commit(next_offset)
        return records

    async def _update_end(self) -> None:
        """Ask where the partition ends. Raises Unavailable if that is before the position, which is then wrong."""
        self._end = (await self._offsets.end_offsets([self._tp]))[self._tp]
        if self._end < self.position:
            message = (
                f"{self._tp.topic} partition {self._tp.partition} ends at offset {self._end}, although {self.position}"
                " were forwarded: it was made again, or has lost records"
            )
            raise Unavailable(message)

    async def _rewind_position(self) -> None:
        """Go to the first record that may have come after the last commit."""
        since = max(await self._fetch_commit_time() - _CLOCK_SKEW_MS, 0)
        first = (await self._offsets.offsets_for_times({self._tp: since}))[self._tp]
        self.position = min(first.offset, self._end) if first else self._end
        await self._offsets.commit({self._tp: (self.position, str(since))})

    async def _fetch_commit_time(self) -> int:
        """Return the time (ms) that stands in the last commit, or 0."""
        commit = (await fetch_commits(self._cluster)).get(self._tp.partition)
        return int(commit.metadata) if commit and commit.metadata.isdecimal() else 0

    async def _forward(self, records: Sequence[CommandRecord]) -> None:
        outgoing: list[tuple[str, int, ProducedRecord]] = []
        for record in records:
            command = self._make_command(record)
            if isinstance(command, Rejected):
                outgoing.append(self._refuse(record.offset, command))
            elif (record.offset, command.headers["ce_id"]) not in self._forwarded:
                headers = headers_of({**command.headers, ORIGIN: f"{self._tp.partition}@{record.offset}"})
                partition = partition_of(int(command.key), self._cluster.partitions)
                outgoing.append((COMMANDS, partition, ProducedRecord(command.key.encode(), command.value, headers)))
        await self._send(outgoing)

    def _make_command(self, record: CommandRecord) -> CommandRecord | Rejected:
        try:
            envelope = admit_record(record, secrets.token_bytes(32), self._rules)
            if isinstance(envelope, Rejected):
                return envelope
            command = self._encode(envelope)
        except Exception as error:  # noqa: BLE001 -- no record may stop the partition; the error's text may quote it
            return Rejected(Reason.MALFORMED, f"the event cannot be encoded as a command: {type(error).__name__}")
        return TOO_LARGE if len(command.value or b"") > COMMAND_LIMIT else command

    def _refuse(self, offset: int, refusal: Rejected) -> tuple[str, int, ProducedRecord]:
        letter = make_dead_letter(self._tp.partition, offset, refusal)
        self.refused += 1
        return DEAD_LETTERS, self._tp.partition % self._cluster.partitions, encode_dead_letter(letter)

    async def _report_loss(self) -> None:
        """Write a dead letter if the offsets that a read has passed were deleted, and not just markers."""
        first = (await self._offsets.beginning_offsets([self._tp]))[self._tp]
        if first > self.position:
            detail = f"Kafka has deleted the offsets {self.position} to {first - 1}, which no router had committed"
            _log.error("%s partition %d: %s", *self._tp, detail)
            await self._send([self._refuse(self.position, Rejected(Reason.NOT_FOUND, detail))])

    async def _send(self, outgoing: Sequence[tuple[str, int, ProducedRecord]]) -> None:
        deliveries = [
            await self._producer.send(self._cluster.topic(topic), value, key, partition, headers=headers)
            for topic, partition, (key, value, headers) in outgoing
        ]
        await asyncio.gather(*deliveries)

    async def _commit(self, next_offset: int) -> None:
        """Commit an offset, with the time (ms) before which no later record was forwarded."""
        self._forwarded = {entry for entry in self._forwarded if entry[0] >= next_offset}
        since = self._since if self._forwarded else round(time.time() * 1_000)
        await self._offsets.commit({self._tp: (next_offset, str(since))})
        self.position, self._committed = next_offset, time.monotonic()

    async def _find_forwarded(self) -> None:
        partitions = [TopicPartition(self._cluster.topic(COMMANDS), p) for p in range(self._cluster.partitions)]
        starts = await self._offsets.offsets_for_times(dict.fromkeys(partitions, max(self._since - _CLOCK_SKEW_MS, 0)))
        for tp, end in (await self._offsets.end_offsets(partitions)).items():
            offset = starts[tp].offset if starts[tp] else end
            reader = PartitionReader(self._cluster, COMMANDS, tp.partition)
            try:
                while offset < end and (page := await reader.read(offset, _BATCH_RECORDS, end)):
                    offset = page[-1].offset + 1
                    for command in map(command_of, page):
                        origin = parse_origin(command)
                        if origin and origin[0] == self._tp.partition and origin[1] >= self.position:
                            self._forwarded.add((origin[1], command.headers.get("ce_id", "")))
            finally:
                await reader.close()

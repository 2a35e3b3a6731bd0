"""The usage log on Kafka: the compacted topic `memory.usage`, with the newest record for each key.

1. Each gateway writes its own keys. A deleted record gets a tombstone under its key.
2. Queries scan the relevant partitions from beginning to end. This is acceptable because only auditors run them, and
   rarely.
3. Kafka only rolls and compacts segments after an append, so `append_empty_records` writes to idle partitions.
4. A credential's last use has its own key, which begins with `use/`.
"""

from __future__ import annotations

import asyncio
import logging
from collections import Counter
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial

from aiokafka import AIOKafkaProducer, ConsumerRecord, TopicPartition
from aiokafka.errors import KafkaError

from mnemolog.domain.integrity import canonical_json
from mnemolog.domain.ports.usage import LastUse, UsageFilter, UsageRecord, decode_usage, encode_usage, select_newest
from mnemolog.domain.values.errors import Malformed, Unavailable
from mnemolog.domain.values.ids import partition_of, slot_in, slot_of
from mnemolog.domain.values.topics import USAGE
from mnemolog.workers.log.kafka.cluster import ELECTION_SECONDS, Cluster, close_quietly, limit_wait
from mnemolog.workers.log.kafka.offsets import fetch_ends

_log = logging.getLogger(__name__)
_SENTINEL = b"mark"
"""The key used by `append_empty_records`. Readers skip these records."""
_USE = b"use/"
_POLL_MS = 500
_SILENCE_SECONDS = 30.0
"""A query times out if it receives no records for this long before reaching the end."""


class KafkaUsage:
    """A Kafka implementation of the `Usage` port. It connects on first use, and is bound to one event loop."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._topic = cluster.topic(USAGE)
        self._producer: AIOKafkaProducer | None = None
        self._opening = asyncio.Lock()

    async def write(self, records: Sequence[UsageRecord]) -> None:
        """Store records, replacing any with the same key. Raises Unavailable."""
        await self._send(
            [(self._find_partition(record.key), record.key.encode(), encode_usage(record)) for record in records]
        )

    async def records(self, usage_filter: UsageFilter, limit: int | None = None) -> Sequence[UsageRecord]:
        """Return the newest matching records, oldest first. Raises Unavailable."""
        return select_newest(await self._find_records([usage_filter]), limit)

    async def count(self, usage_filter: UsageFilter) -> int:
        """Return the number of matching records. Raises Unavailable."""
        return len(await self.records(usage_filter))

    async def count_uncompacted(self, usage_filter: UsageFilter) -> Counter[int]:
        """Count the matching records that were removed or redacted but not compacted yet, by partition."""
        latest_records: dict[bytes, UsageRecord] = {}
        counts = Counter[int]()

        def take(record: ConsumerRecord) -> None:
            old = latest_records.get(record.key)
            _take_record([usage_filter], latest_records, record)
            new = latest_records.get(record.key)
            # Ordinary updates also leave old records, so only count those whose data has since been removed.
            if old is not None and (new is None or new.scope != old.scope or (old.queries and not new.queries)):
                counts[record.partition] += 1

        for partition in range(self._cluster.partitions):
            await self._read(partition, take)
        return counts

    async def remove(self, *selections: UsageFilter) -> int:
        """Write a tombstone for each matching record and return their number. Raises Unavailable."""
        records = await self._find_records(selections)
        await self._send([(self._find_partition(record.key), record.key.encode(), None) for record in records])
        return len(records)

    async def redact(self, change: Callable[[UsageRecord], UsageRecord], *selections: UsageFilter) -> int:
        """Rewrite the matching records with `change` and return how many changed. Raises Unavailable.

        Compaction removes the old versions.
        """
        changed = []
        for old in await self._find_records(selections):
            new = change(old)
            if new != old:
                changed.append(new)

        await self.write(changed)
        return len(changed)

    async def write_uses(self, uses: Sequence[LastUse]) -> None:
        """Store when credentials were last used. Raises Unavailable."""
        await self._send(
            [(self._find_use_partition(use), _make_key(use), canonical_json.dumps(use._asdict())) for use in uses]
        )

    async def uses(self) -> Sequence[LastUse]:
        """Return when each credential was last used. Raises Unavailable."""
        last_uses: dict[bytes, LastUse] = {}
        for partition in range(self._cluster.partitions):
            await self._read(partition, lambda record: _take_use(record.key, record.value, last_uses))
        return list(last_uses.values())

    async def append_empty_records(self) -> None:
        """Append an empty record to every partition, so that Kafka compacts the quiet ones, too."""
        await self._send([(partition, _SENTINEL, b"{}") for partition in range(self._cluster.partitions)])

    async def close(self) -> None:
        """Close the client."""
        if self._producer is not None:
            await close_quietly(self._producer.stop)
            self._producer = None

    async def _find_records(self, selections: Sequence[UsageFilter]) -> list[UsageRecord]:
        """Return the latest records that match any selection, reading each partition at most once."""
        latest_records: dict[bytes, UsageRecord] = {}
        partitions = self._cluster.partitions
        for partition in range(partitions):
            if local_selections := [
                selection
                for selection in selections
                if selection.slot is None or partition_of(selection.slot, partitions) == partition
            ]:
                await self._read(partition, partial(_take_record, local_selections, latest_records))
        return list(latest_records.values())

    def _find_partition(self, key: str) -> int:
        return partition_of(slot_in(key), self._cluster.partitions)

    def _find_use_partition(self, use: LastUse) -> int:
        return partition_of(slot_of(use.tenant), self._cluster.partitions)

    async def _send(self, records: Sequence[tuple[int, bytes, bytes | None]]) -> None:
        """Send `(partition, key, value)` records, and wait for their delivery. Raises Unavailable."""
        if not records:
            return

        producer: AIOKafkaProducer | None = None
        try:
            producer = await self._open_producer()
            deliveries = [
                await producer.send(self._topic, value, key=key, partition=partition)
                for partition, key, value in records
            ]
            # Only the wait for acknowledgements needs a timeout here, because `send` has its own.
            async with limit_wait(ELECTION_SECONDS, "acknowledgement"):
                await asyncio.gather(*deliveries)
        except KafkaError as error:
            if producer is not None:
                await self._drop(producer)
            message = f"{self._topic} did not accept the usage records: {error!r}; see mnemolog topics check"
            raise Unavailable(message) from error

    async def _drop(self, producer: AIOKafkaProducer) -> None:
        """Close the producer, so that the next write opens a new one."""
        if producer == self._producer:
            self._producer = None
            await close_quietly(producer.stop)

    async def _open_producer(self) -> AIOKafkaProducer:
        async with self._opening:
            if self._producer is None:
                self._producer = await self._cluster.start_client(self._cluster.producer())
            return self._producer

    async def _read(self, partition: int, take: Callable[[ConsumerRecord], None]) -> None:
        """Pass the records of a partition to `take`, up to its current end.

        Raises Unavailable if Kafka fails or stays silent.
        """
        tp = TopicPartition(self._topic, partition)
        consumer = self._cluster.consumer()
        try:
            await consumer.start()
            consumer.assign([tp])
            await consumer.seek_to_beginning(tp)
            end = (await fetch_ends(consumer, [tp]))[tp]

            silent_seconds = 0.0
            while await consumer.position(tp) < end:
                records = (await consumer.getmany(tp, timeout_ms=_POLL_MS)).get(tp, ())
                silent_seconds = 0.0 if records else silent_seconds + _POLL_MS / 1_000
                if silent_seconds > _SILENCE_SECONDS:
                    message = (
                        f"{self._topic} partition {partition} has not responded for {_SILENCE_SECONDS:.0f} s; "
                        "check the brokers"
                    )
                    raise Unavailable(message)
                for record in records:
                    take(record)
        except KafkaError as error:
            message = f"{self._topic} partition {partition} cannot be read: {error!r}; see mnemolog topics check"
            raise Unavailable(message) from error
        finally:
            await close_quietly(consumer.stop)


def _take_record(
    selections: Sequence[UsageFilter], latest_records: dict[bytes, UsageRecord], fetched: ConsumerRecord
) -> None:
    """Apply a fetched record to `latest_records`, which keeps the newest matching record for each key."""
    key = fetched.key
    value = fetched.value
    if key is None or key == _SENTINEL or key.startswith(_USE):
        return

    # A newer record replaces the older one of its key, even if it is null or no longer matches.
    latest_records.pop(key, None)
    if value is None:
        return

    try:
        record = decode_usage(key.decode(), value)
    except (Malformed, UnicodeError):  # Don't log the error, since it may contain personal data.
        _log.warning(
            "skipped a usage record that cannot be read, at offset %d; check who else writes to that topic",
            fetched.offset,
        )
        return
    if any(selection.fits(record) for selection in selections):
        latest_records[key] = record


def _make_key(use: LastUse) -> bytes:
    return _USE + f"{use.tenant}/{use.actor}".encode()


def _take_use(key: bytes | None, value: bytes | None, last_uses: dict[bytes, LastUse]) -> None:
    """Add a credential's last use to `last_uses`. Other kinds of records are ignored."""
    if key is None or value is None or not key.startswith(_USE):
        return
    with suppress(ValueError):
        match canonical_json.reread(value):
            case {"tenant": str(tenant), "actor": str(actor), "at": int(used_at)}:
                last_uses[key] = LastUse(tenant, actor, used_at)
                return
            case _:
                pass
    _log.warning("skipped an unreadable record of a credential's last use; check who else writes to that topic")

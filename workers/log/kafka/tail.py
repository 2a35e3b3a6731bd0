"""Follow the newest records across all partitions of a topic, like `tail -f`."""

from __future__ import annotations

from collections.abc import AsyncGenerator, AsyncIterator

from aiokafka import AIOKafkaConsumer, ConsumerRecord, TopicPartition
from aiokafka.errors import KafkaError

from mnemolog.domain.values.errors import Unavailable
from mnemolog.workers.log.kafka.cluster import Cluster, close_quietly
from mnemolog.workers.log.kafka.offsets import fetch_ends

_Offsets = dict[TopicPartition, int]


async def tail_topic(cluster: Cluster, topic: str, last: int | None) -> AsyncGenerator[list[ConsumerRecord] | None]:
    """Yield lists of a topic's existing records, then None, and then new records as they arrive. Raises Unavailable.

    With `last`, only that many of the newest existing records are yielded, in a single list, oldest first. Otherwise
    all existing records are yielded in pages, each from a single partition.
    """
    consumer = cluster.consumer()
    try:
        await consumer.start()
        partitions = [TopicPartition(cluster.topic(topic), number) for number in range(cluster.partitions)]
        consumer.assign(partitions)
        ends = await fetch_ends(consumer, partitions)
        begins = await consumer.beginning_offsets(partitions)

        if last is None:
            async for records in _read_ranges(consumer, begins, ends):
                yield records
        else:
            yield await _read_newest(consumer, begins, ends, last)
        yield None

        while True:
            for records in (await consumer.getmany(timeout_ms=500)).values():
                yield records
    except KafkaError as error:
        message = (
            f"{cluster.topic(topic)} at {cluster.servers} cannot be read: {error!r}; check the brokers, "
            "and that the Kafka user may read that topic"
        )
        raise Unavailable(message) from error
    finally:
        await close_quietly(consumer.stop)


async def _read_newest(consumer: AIOKafkaConsumer, begins: _Offsets, ends: _Offsets, last: int) -> list[ConsumerRecord]:
    # Allow for every second offset being a transaction marker.
    reach = 2 * last
    while True:
        starts = {tp: max(begins[tp], end - reach) for tp, end in ends.items()}
        stored = [record async for records in _read_ranges(consumer, starts, ends) for record in records]
        if len(stored) >= last or starts == begins:
            return sorted(stored, key=lambda record: record.timestamp)[-last:]
        # Too many offsets were markers or aborted records, so retry from further back.
        reach *= 2


async def _read_ranges(
    consumer: AIOKafkaConsumer, starts: _Offsets, ends: _Offsets
) -> AsyncIterator[list[ConsumerRecord]]:
    for tp, start in starts.items():
        consumer.seek(tp, start)
    while [tp for tp, end in ends.items() if await consumer.position(tp) < end]:
        for records in (await consumer.getmany(timeout_ms=100)).values():
            yield records

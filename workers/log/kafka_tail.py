"""Follow the newest records across all partitions of a topic, like `tail -f`."""

from __future__ import annotations

from collections.abc import AsyncGenerator

from aiokafka import ConsumerRecord, TopicPartition
from aiokafka.errors import KafkaError

from mnemolog.domain.values.errors import Unavailable
from mnemolog.workers.log.kafka_cluster import Cluster, close_quietly
from mnemolog.workers.log.kafka_offsets import fetch_ends


async def tail_topic(cluster: Cluster, topic: str, last: int) -> AsyncGenerator[list[ConsumerRecord]]:
    """Yield the `last` newest records, oldest first, then new ones as they come. Raises Unavailable."""
    consumer = cluster.consumer()
    try:
        await consumer.start()
        partitions = [TopicPartition(cluster.topic(topic), number) for number in range(cluster.partitions)]
        consumer.assign(partitions)
        ends = await fetch_ends(consumer, partitions)
        begins = await consumer.beginning_offsets(partitions)

        stored: list[ConsumerRecord] = []
        reach = 2 * last  # every second offset may be a transaction's marker
        while True:
            for tp, end in ends.items():
                consumer.seek(tp, max(begins[tp], end - reach))
            stored = []
            while [tp for tp, end in ends.items() if await consumer.position(tp) < end]:
                for records in (await consumer.getmany(timeout_ms=100)).values():
                    stored += records

            if len(stored) >= last or all(end - reach <= begins[tp] for tp, end in ends.items()):
                break
            # Too many offsets were markers or aborted records, so retry from further back.
            reach *= 2
        yield sorted(stored, key=lambda record: record.timestamp)[-last:]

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

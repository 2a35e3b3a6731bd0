"""Query a topic's retained offsets, and delete old records before Kafka's retention does."""

from __future__ import annotations

from collections.abc import Mapping

from aiokafka import AIOKafkaConsumer, TopicPartition
from aiokafka.admin import RecordsToDelete
from aiokafka.errors import KafkaError

from mnemolog.domain.values.errors import Unavailable
from mnemolog.domain.values.topics import INBOX
from mnemolog.workers.log.kafka.cluster import Cluster, close_quietly
from mnemolog.workers.log.kafka.internals.client import get_client
from mnemolog.workers.log.kafka.offsets import fetch_ends, find_offsets


async def fetch_ranges(cluster: Cluster, topic: str, until: int | None = None) -> list[range]:
    """Return each partition's offset range, including uncommitted records, optionally up to the time `until` (µs).

    Raises Unavailable.
    """
    consumer = cluster.consumer(isolation="read_uncommitted")
    try:
        await cluster.start_client(consumer)
        count = await _count_partitions(consumer, cluster.topic(topic)) if topic == INBOX else cluster.partitions
        partitions = [TopicPartition(cluster.topic(topic), number) for number in range(count)]

        starts = await consumer.beginning_offsets(partitions)
        ends = await fetch_ends(consumer, partitions)
        if until is not None:
            # Kafka's search includes the given millisecond, so start one millisecond after `until`.
            ends |= await find_offsets(consumer, partitions, until // 1_000 + 1)
    except KafkaError as error:
        message = (
            f"cannot get the offsets of {cluster.topic(topic)}: {error!r}; check the brokers, "
            "and run `mnemolog topics check`"
        )
        raise Unavailable(message) from error
    finally:
        await close_quietly(consumer.stop)

    return [range(starts[tp], ends[tp]) for tp in partitions]


async def delete_old(cluster: Cluster, topic: str, until: int, handled_offsets: Mapping[int, int]) -> None:
    """Delete records that were written up to `until` (µs) and have already been processed.

    `handled_offsets` gives each partition's first unprocessed offset. Partitions that are not listed keep everything.
    Raises Unavailable.
    """
    old_ranges = await fetch_ranges(cluster, topic, until)
    bounds = [min(offsets.stop, handled_offsets.get(number, 0)) for number, offsets in enumerate(old_ranges)]
    deletions = {
        TopicPartition(cluster.topic(topic), number): RecordsToDelete(offset)
        for number, offset in enumerate(bounds)
        if offset > old_ranges[number].start
    }

    if deletions:
        admin = cluster.admin()
        try:
            await admin.start()
            await admin.delete_records(deletions)
        except KafkaError as error:
            message = (
                f"old records of {cluster.topic(topic)} cannot be deleted: {error!r}; check the brokers, "
                "and that the Kafka user has the Delete permission on that topic"
            )
            raise Unavailable(message) from error
        finally:
            await close_quietly(admin.close)


async def _count_partitions(consumer: AIOKafkaConsumer, topic: str) -> int:
    """Fetch a topic's current partition count, since the inbox can gain partitions at any time.

    Two brokers are asked, because one may be cut off from its cluster. Partitions are never removed.
    """
    views = await get_client(consumer).fetch_two_views([topic])
    if not views:
        message = "no broker has responded"
        raise KafkaError(message)
    return max(len(view.partitions_for_topic(topic) or ()) for view in views.values())

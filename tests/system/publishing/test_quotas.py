"""A Kafka quota slows publishers and workers down, but does not stop them. Each test throttles its own client id."""

import asyncio
import socket
import struct
import time
from contextlib import suppress
from dataclasses import replace

import pytest

from mnemolog import AsyncPublisher, MemoryEvent
from mnemolog.cluster.sequencing import sequence
from mnemolog.domain.values.rules import Rules
from mnemolog.monitoring.partitions import PartitionHealth
from mnemolog.workers.log.kafka.log import KafkaLog
from mnemolog.workers.sequencer.loop import SequencerLoop
from tests.support.doubles.snapshot import MemorySnapshot
from tests.support.system.routers import forward
from tests.support.system.sequencers import story
from tests.support.waiting import until_async

pytestmark = pytest.mark.system
TEXT = "Likes tea. " * 700


def set_quota(servers, client_id, bytes_per_second, name="producer_byte_rate"):
    """Send version 0 of Kafka's AlterClientQuotas request."""

    def encode(text):
        return struct.pack(">h", len(text)) + text.encode()

    request = struct.pack(">hhihii", 49, 0, 1, -1, 1, 1) + encode("client-id") + encode(client_id)
    request += struct.pack(">i", 1) + encode(name) + struct.pack(">dxx", bytes_per_second)
    host, port = servers.split(",")[0].rsplit(":", 1)
    with socket.create_connection((host, int(port)), timeout=60) as connection, connection.makefile("rb") as response:
        connection.sendall(struct.pack(">i", len(request)) + request)
        assert response.read(18)[16:] == bytes(2), "the broker returned an error code"


def connect(cluster, *, inbox=False, **options):
    return AsyncPublisher(
        cluster.servers, tenant="acme", actor="agent/shop", topic_prefix=cluster.prefix, inbox=inbox, **options
    )


@pytest.fixture
def cluster(kafka):
    cluster = kafka.topics(1)
    set_quota(cluster.servers, cluster.prefix, 64 << 10)
    return replace(cluster, client_id=cluster.prefix)


@story
async def test_a_throttled_publisher_waits_instead_of_losing_events(cluster):
    timeouts = {"delivery_timeout_ms": 12_000, "request_timeout_ms": 11_000}
    async with connect(cluster, client_id=cluster.client_id, **timeouts) as publisher:
        started = time.monotonic()
        receipts = [await publisher.publish(MemoryEvent(user="ann", text=TEXT)) for _ in range(230)]
        assert time.monotonic() - started > 5, "the quota of this client id did not slow `publish` down"
    assert [receipt.offset for receipt in receipts] == list(range(230))


@story
async def test_a_throttled_sequencer_retries_an_aborted_batch_with_fewer_commands(cluster, monkeypatch):
    monkeypatch.setattr("mnemolog.workers.log.kafka.transaction._TIMEOUT_MS", 5_000)
    async with connect(cluster) as publisher:
        for _ in range(300):
            await publisher.publish(MemoryEvent(user="ann", text=TEXT))

    log, sizes = KafkaLog(cluster), []

    def create_loop():
        return SequencerLoop(
            log, lambda: MemorySnapshot(bytes(32)), Rules(), committed=lambda batch, *_: sizes.append(len(batch))
        )

    await log.start()
    task = asyncio.create_task(sequence(log, create_loop, PartitionHealth(0), lambda: asyncio.sleep(0)))
    try:
        await until_async(lambda: sizes, timeout=150)
        assert sizes[0] <= 75
        set_quota(cluster.servers, cluster.client_id, 1 << 30)
        await until_async(lambda: sum(sizes) == 300)
    finally:
        task.cancel()
        with suppress(asyncio.CancelledError):
            await task
        await log.close()


@story
async def test_a_backlog_from_the_inbox_can_be_read_under_a_low_fetch_quota(kafka):
    """The router must write small batches, because a broker returns nothing if one exceeds ten seconds of quota."""
    cluster = await asyncio.to_thread(kafka.topics, 1)
    async with connect(cluster, inbox=True) as publisher:
        for _ in range(130):
            await publisher.publish(MemoryEvent(user="ann", text=TEXT))
    await forward(cluster)

    set_quota(cluster.servers, cluster.prefix, 64 << 10, "consumer_byte_rate")
    log, commands = KafkaLog(replace(cluster, client_id=cluster.prefix)), []
    try:
        await log.bounds(0)
        while len(commands) < 130:
            commands += await log.commands(0, len(commands), 500)
    finally:
        await log.close()
    assert [command.offset for command in commands] == list(range(130))

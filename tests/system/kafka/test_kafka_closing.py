"""A Kafka client that is cancelled at any point leaks no connections or tasks."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from itertools import count

import pytest
from aiokafka import TopicPartition
from aiokafka.errors import KafkaConnectionError

from mnemolog.domain.values.topics import COMMANDS
from mnemolog.workers.log.kafka.cluster import close_quietly
from mnemolog.workers.log.kafka.topics import fetch_topics

pytestmark = pytest.mark.system


class InterruptingLoop(asyncio.SelectorEventLoop):
    """An event loop that records its connections and cancels `victim` after `rounds` iterations."""

    def __init__(self, rounds):
        super().__init__()
        self.rounds = rounds
        self.victim = None
        self.transports = []

    def _make_socket_transport(self, *arguments, **options):
        self.transports.append(super()._make_socket_transport(*arguments, **options))
        return self.transports[-1]

    def _run_once(self):
        super()._run_once()
        self.rounds -= 1
        if self.rounds == 0:
            self.victim.cancel()


async def write(cluster):
    producer = await cluster.start_client(cluster.producer())
    try:
        await producer.send_and_wait(cluster.topic(COMMANDS), b"value", partition=0)
    finally:
        await close_quietly(producer.stop)


def seek_start(consumer, cluster):
    partition = TopicPartition(cluster.topic(COMMANDS), 0)
    consumer.assign([partition])
    consumer.seek(partition, 0)


async def read(cluster, group=None):
    consumer = await cluster.start_client(cluster.consumer(group=group))
    try:
        seek_start(consumer, cluster)
        await consumer.getone()
    finally:
        await close_quietly(consumer.stop)


async def read_for_group(cluster):
    await read(cluster, "readers")


async def fail_to_read(cluster):
    """Stop a consumer while it backs off after a failed fetch, so that cancellation interrupts its `stop`."""
    consumer = await cluster.start_client(cluster.consumer())
    refused = asyncio.Event()

    async def refuse(*_):
        refused.set()
        raise KafkaConnectionError

    consumer._client.send = refuse
    try:
        seek_start(consumer, cluster)
        await refused.wait()
    finally:
        await close_quietly(consumer.stop)


async def describe(cluster):
    await fetch_topics(cluster, [COMMANDS])


@pytest.mark.parametrize("use_client", [read, read_for_group, fail_to_read, write, describe])
def test_a_cancelled_client_leaks_nothing_at_any_cancellation_point(kafka, use_client):
    cluster = kafka.topics(1)
    asyncio.run(write(cluster))

    async def find_remains():
        loop = asyncio.get_running_loop()
        loop.victim = asyncio.create_task(use_client(cluster))
        with suppress(asyncio.CancelledError):
            await loop.victim
        if tasks := asyncio.all_tasks() - {asyncio.current_task()}:
            _, tasks = await asyncio.wait(tasks, timeout=30)
        return [*tasks, *(transport for transport in loop.transports if not transport.is_closing())]

    for rounds in count(1):
        loop = InterruptingLoop(rounds)
        with asyncio.Runner(loop_factory=lambda loop=loop: loop) as runner:
            assert runner.run(find_remains()) == [], f"cancelled after {rounds} rounds"
            if loop.rounds > 0:
                assert loop.transports
                break

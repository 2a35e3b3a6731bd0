"""With three replicating brokers, writes survive the failure of one, pause without two, and are never lost."""

from __future__ import annotations

import asyncio
import os
import signal
from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import pytest
from aiokafka.errors import KafkaError

from deploy.stack.kafka import Broker, CannotStart, start_cluster
from mnemolog.domain.codec import encode_command
from mnemolog.domain.values.errors import Fenced, Unavailable
from mnemolog.domain.values.ids import partition_of
from mnemolog.domain.values.topics import COMMANDS, FACTS
from mnemolog.workers.log.kafka.cluster import Cluster, close_quietly
from mnemolog.workers.log.kafka.log import KafkaLog
from tests.support import sample_commands
from tests.support.brokers import Kafka
from tests.support.containers import skip_or_fail
from tests.support.system.sequencers import Sequencers, envelope, story
from tests.support.waiting import until_async

pytestmark = pytest.mark.system

_PARTITIONS = 2


@pytest.fixture
def three(tmp_path: Path) -> Iterator[tuple[Sequence[Broker], Cluster]]:
    """Start the brokers and create replicated topics. Clients are given only the first broker."""
    try:
        started = start_cluster(tmp_path / "kafka")
    except CannotStart as error:
        skip_or_fail(f"no local Kafka: {error}")
    try:
        named = Kafka(started[0].servers).topics(_PARTITIONS, replication=3)
        yield started, replace(named, poll=0.02, fetch_wait=20)
    finally:
        for broker in started:
            broker.kill()


async def described(cluster: Cluster) -> list[dict[str, Any]]:
    """Return the brokers' metadata for each partition of our topics."""
    admin = cluster.admin()
    try:
        await admin.start()
        topics = [topic for topic in await admin.describe_topics() if topic["topic"].startswith(cluster.prefix)]
        return [{"topic": topic["topic"], **partition} for topic in topics for partition in topic["partitions"]]
    finally:
        await close_quietly(admin.close)


async def in_sync(cluster: Cluster) -> None:
    """Wait until all replicas are in sync."""

    async def are_in_sync() -> bool:
        with suppress(KafkaError, TimeoutError):
            return all(len(one["isr"]) == len(one["replicas"]) == 3 for one in await described(cluster))
        return False

    await until_async(are_in_sync, 0.2, timeout=240)


async def leader(cluster: Cluster, topic: str) -> int:
    """Return the id of the broker that leads partition 0 of a topic."""
    (number,) = [
        one["leader"]
        for one in await described(cluster)
        if (one["topic"], one["partition"]) == (cluster.topic(topic), 0)
    ]
    return int(number)


@dataclass
class Load:
    """The acknowledged commands, and their count per partition."""

    acknowledged: list[str]
    each: list[int]

    async def goes_on(self) -> None:
        """Wait until every partition has accepted more commands."""
        wanted = [number + 10 for number in self.each]
        await until_async(
            lambda: all(has >= wants for has, wants in zip(self.each, wanted, strict=True)), 0.05, timeout=240
        )


@asynccontextmanager
async def load(cluster: Cluster, running: Sequencers) -> AsyncIterator[Load]:
    """Publish and sequence, retrying after errors as gateways and workers do."""
    stop, done = asyncio.Event(), Load([], [0] * _PARTITIONS)
    log = KafkaLog(cluster)
    await log.start()

    async def speak(agent: str) -> None:
        while not stop.is_set():
            spoken = envelope(sample_commands.add_memory("text", agent=agent))
            partition, sent = partition_of(spoken.slot, _PARTITIONS), False
            while not sent:
                with suppress(Unavailable):
                    await log.append(partition, [encode_command(spoken)])
                    sent = True
            done.acknowledged.append(spoken.id)
            done.each[partition] += 1
            await asyncio.sleep(0.02)

    async def sequence(partition: int) -> None:
        begun = True
        while not stop.is_set():
            try:
                if not begun:
                    await running.each[partition].start()
                    begun = True
                await running.each[partition].step()
            except (Unavailable, Fenced):
                begun = False

    async with asyncio.TaskGroup() as tasks:
        for number in range(8):
            tasks.create_task(speak(f"agent {number}"))
        for partition in range(_PARTITIONS):
            tasks.create_task(sequence(partition))
        yield done
        stop.set()
    await log.close()


@story
async def test_guarantee_9_a_broker_that_dies_or_hangs_is_replaced_and_loses_nothing(
    three: tuple[Sequence[Broker], Cluster], tmp_path: Path
) -> None:
    """The only bootstrap broker is killed first.

    Then a leader hangs with its connections open, and clients must find the new leader well before their timeout. With
    two brokers down, nothing is acknowledged until one returns.
    """
    brokers, cluster = three
    await in_sync(cluster)
    async with Sequencers(cluster, tmp_path) as running:
        async with load(cluster, running) as done:
            await done.goes_on()
            brokers[0].kill()
            await done.goes_on()
            await asyncio.to_thread(brokers[0].start)
            await in_sync(cluster)

            hanging = brokers[await leader(cluster, FACTS) - 1]
            assert hanging.pid is not None
            os.kill(hanging.pid, signal.SIGSTOP)
            async with asyncio.timeout(120):
                await done.goes_on()
            os.kill(hanging.pid, signal.SIGCONT)
            await in_sync(cluster)

            left = await leader(cluster, COMMANDS)
            first, second = (broker for number, broker in enumerate(brokers, 1) if number != left)
            first.kill()
            second.kill()
            before = len(done.acknowledged)
            with pytest.raises(TimeoutError):
                async with asyncio.timeout(3):
                    await done.goes_on()
            assert len(done.acknowledged) - before <= 8  # only in-flight writes may still complete
            await asyncio.to_thread(first.start)
            await done.goes_on()
        for sequencing in running.each:
            await sequencing.start()
        await running.drain()
        commands = [fact.headers["command"] for fact in await running.facts() if "command" in fact.headers]
        decided = [command for command in commands if command.startswith("command-")]
        assert len(decided) == len(set(decided))
        assert set(decided) == set(done.acknowledged)

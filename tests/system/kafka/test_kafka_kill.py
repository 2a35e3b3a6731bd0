"""Existing log handles keep working after Kafka is killed and restarted, even if it loses unflushed data."""

from __future__ import annotations

import asyncio
import itertools
import shutil
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

import pytest

from deploy.stack.kafka import Broker
from mnemolog.domain.codec import encode_command
from mnemolog.domain.values.errors import Fenced, Unavailable
from mnemolog.domain.values.ids import partition_of
from mnemolog.projections.projector import Projector
from mnemolog.workers.log.kafka.cluster import Cluster
from mnemolog.workers.log.kafka.log import KafkaLog
from tests.support import brokers, sample_commands
from tests.support.brokers import Kafka
from tests.support.doubles.store import MemoryStore
from tests.support.system.sequencers import Sequencers, envelope, story
from tests.support.waiting import until_async

pytestmark = pytest.mark.system


@pytest.fixture
def broker(tmp_path: Path) -> Iterator[Broker]:
    """Start a broker that may be killed."""
    yield from brokers.mortal(tmp_path / "kafka")


@pytest.fixture
def mortal(broker: Broker) -> Cluster:
    """Create two-partition topics on the killable broker."""
    return replace(Kafka(broker.servers, broker).topics(2), poll=0.02, fetch_wait=20)


async def keep_sequencing(running: Sequencers, partition: int, stop: asyncio.Event) -> int:
    """Sequence like a worker, restarting after an outage or fencing. Return the number of restarts."""
    again, sequencing = 0, running.each[partition]
    while not stop.is_set():
        try:
            await sequencing.step()
        except (Unavailable, Fenced):
            again += 1
            while not stop.is_set():
                with suppress(Unavailable):
                    await sequencing.start()
                    break
    return again


@story
async def test_guarantee_9_killing_a_broker_under_load_neither_loses_nor_duplicates_commands(
    broker: Broker, mortal: Cluster, tmp_path: Path
) -> None:
    """The broker is killed and restarted twice. Publishers retry unanswered commands."""
    acknowledged: list[str] = []
    stop = asyncio.Event()

    async def speak(log: KafkaLog, agent: str) -> None:
        while not stop.is_set():
            spoken = envelope(sample_commands.add_memory("text", agent=agent))
            while True:
                with suppress(Unavailable):
                    await log.append(partition_of(spoken.slot, 2), [encode_command(spoken)])
                    break
            acknowledged.append(spoken.id)
            await asyncio.sleep(0.005)

    async with Sequencers(mortal, tmp_path) as running:
        publisher = KafkaLog(mortal)
        await publisher.start()
        tasks = [asyncio.create_task(speak(publisher, f"agent {n}")) for n in range(4)]
        work = [asyncio.create_task(keep_sequencing(running, n, stop)) for n in range(2)]
        for _ in range(2):
            await asyncio.sleep(1)
            broker.kill()
            before = len(acknowledged)
            await asyncio.to_thread(broker.start)
            await until_async(lambda goal=before + 50: len(acknowledged) >= goal, 0.05, timeout=240)
        stop.set()
        await asyncio.gather(*tasks, *work)
        for sequencing in running.each:
            await sequencing.start()
        await running.drain()
        commands = [fact.headers["command"] for fact in await running.facts() if "command" in fact.headers]
        decided = [c for c in commands if c.startswith("command-")]
        assert len(decided) == len(set(decided))
        assert set(acknowledged) == set(decided)
        await publisher.close()


async def project(projector: Projector) -> None:
    """Project to the end of the log, retrying after errors like a worker."""
    while True:
        with suppress(Unavailable):
            while await projector.step():
                pass
            return


@story
async def test_guarantee_6_views_are_refilled_after_a_broker_loses_the_latest_facts(
    broker: Broker, mortal: Cluster, tmp_path: Path
) -> None:
    """The broker kept the commands but lost some of their facts, so they are decided again."""
    topic = broker.folder / "data" / f"{mortal.topic('memory.facts')}-0"
    agents = (f"agent {n}" for n in itertools.count())
    spoken = (envelope(sample_commands.add_memory("text", agent=agent)) for agent in agents)
    mine = (one for one in spoken if partition_of(one.slot, 2) == 0)
    async with Sequencers(mortal, tmp_path) as running:
        following = KafkaLog(mortal)
        projector = Projector(following, store := MemoryStore())

        async def tell(number: int) -> None:
            for one in itertools.islice(mine, number):
                await running.append(one)
                await running.drain(0)
            await project(projector)

        await tell(3)
        shutil.copytree(topic, tmp_path / "forced")
        await tell(5)
        running.save()
        broker.kill()
        shutil.rmtree(topic)
        (tmp_path / "forced").rename(topic)
        await asyncio.to_thread(broker.start)
        await project(projector)
        assert len(store.all_rows[0]) == 3
        await running.append(next(mine))
        with pytest.raises(Unavailable):  # the broker has lost the producer's sequence numbers
            await running.drain(0)
        await running.each[0].start()
        await running.drain(0)
        await tell(3)
        assert len(store.all_rows[0]) == 12
        await following.close()

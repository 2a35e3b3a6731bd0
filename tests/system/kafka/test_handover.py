"""Sequencer handover on real Kafka: no partition waits for a replay, and a busy process stays in its group."""

import asyncio
import logging
import time

import pytest
from aiokafka.consumer.fetcher import Fetcher

from mnemolog.cluster.sequencing import create_role
from mnemolog.domain.codec import encode_command
from mnemolog.domain.values.topics import COMMANDS, FACTS
from mnemolog.monitoring.instrumentation import Instrumentation
from mnemolog.monitoring.partitions import page
from mnemolog.settings.settings import Settings
from mnemolog.workers.log.kafka.log import KafkaLog
from mnemolog.workers.sequencer.standby import Standby
from tests.support import sample_commands
from tests.support.system.sequencers import envelope, everything
from tests.support.waiting import until_async

pytestmark = pytest.mark.system


def states(role):
    return sorted(condition.waiting.partition(",")[0] or "works" for condition in role.conditions())


async def write_everywhere(log):
    commands = [envelope(sample_commands.add_memory(agent=str(n))) for n in range(10)]
    for partition in range(2):
        mine = [command for command in commands if command.slot % 2 == partition]
        await log.append(partition, [encode_command(command) for command in mine])
        while mine[-1].id not in {fact.headers.get("command") for fact in await everything(log, "facts", partition)}:
            pass


def test_writes_continue_however_long_the_next_owner_takes_to_catch_up(kafka, tmp_path, monkeypatch, caplog):
    cluster, may_replay, catch_up = kafka.topics(2), [asyncio.Event(), asyncio.Event()], Standby.catch_up
    caplog.set_level(logging.INFO, "mnemolog")

    async def held_back(standby):
        await may_replay[standby._partition].wait()
        return await catch_up(standby)

    monkeypatch.setattr(Standby, "catch_up", held_back)
    shared = {"kafka": cluster.servers, "partitions": 2, "topic_prefix": cluster.prefix, "handover_seconds": 600}
    old, new = (create_role(Settings(data=tmp_path / name, **shared), Instrumentation()) for name in ("old", "new"))

    async def run():
        log = KafkaLog(cluster)
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(old.run())
            await write_everywhere(log)
            tasks.create_task(new.run())
            await until_async(lambda: states(new) == ["catches up"])
            await write_everywhere(log)
            moved = new.conditions()[0].partition
            may_replay[moved].set()
            await until_async(lambda: states(old) == states(new) == ["works"])

            rebalances = caplog.text.count("works on partitions")
            time.sleep(cluster.session + 2)  # noqa: ASYNC251 -- blocks longer than the group's session timeout
            await write_everywhere(log)
            assert caplog.text.count("works on partitions") == rebalances

            await until_async(lambda: old.standbys[moved])
            assert not any(new.standbys.values())
            stopping = tasks.create_task(old.stop())
            await until_async(lambda: states(new) == ["catches up", "works"])
            await write_everywhere(log)
            assert not stopping.done()
            may_replay[1 - moved].set()
            await stopping
            await until_async(lambda: states(new) == ["works", "works"])
            await write_everywhere(log)
            await new.stop()
        await log.close()

    asyncio.run(run())
    assert caplog.text.count("replayed 0 facts") >= 4
    assert "is stopping before" not in caplog.text


def test_standby_takes_over_from_a_failed_sequencer_without_replaying(kafka, tmp_path, caplog, monkeypatch):
    cluster, watch = kafka.topics(2), Instrumentation()
    fetch, waits_ms = Fetcher._proc_fetch_request, {}

    def note_wait(fetcher, assignment, *request):
        for topic, _ in assignment.tps:
            waits_ms[topic] = max(waits_ms.get(topic, 0), fetcher._fetch_max_wait_ms)
        return fetch(fetcher, assignment, *request)

    monkeypatch.setattr(Fetcher, "_proc_fetch_request", note_wait)
    caplog.set_level(logging.INFO, "mnemolog")
    shared = {"kafka": cluster.servers, "partitions": 2, "topic_prefix": cluster.prefix}
    failing = create_role(Settings(data=tmp_path / "failing", **shared), Instrumentation())
    heir = create_role(Settings(data=tmp_path / "heir", **shared), watch)

    async def run():
        log = KafkaLog(cluster)
        async with asyncio.TaskGroup() as tasks:
            running = tasks.create_task(failing.run())
            tasks.create_task(heir.run())
            await until_async(lambda: states(failing) == states(heir) == ["works"] and any(heir.standbys.values()))
            await write_everywhere(log)
            followed = failing.conditions()[0].partition
            ready = f'mnemolog_standby_ready{{partition="{followed}"}} '.encode()
            assert ready + b"1.0" in await page(watch.metrics, [heir])
            end, replayed = await log.end(followed), ("mnemolog_replay_offset", {"partition": str(followed)})
            await until_async(lambda: watch.metrics.registry.get_sample_value(*replayed) >= end)
            caplog.clear()
            running.cancel()
            await until_async(lambda: states(heir) == ["works", "works"])
            await write_everywhere(log)
            assert f"partition {followed}: replayed 0 facts" in caplog.text
            assert ready + b"0.0" in await page(watch.metrics, [heir])
            await heir.stop()
        await log.close()

    asyncio.run(run())
    # Fetches of facts must be short, because a read of earlier facts waits for the pending fetch and delays writes.
    assert waits_ms[cluster.topic(FACTS)] <= 200 < waits_ms[cluster.topic(COMMANDS)]

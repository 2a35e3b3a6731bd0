"""An abandoned write is not delivered after a network cut, and does not fail other writes."""

import asyncio
from contextlib import closing
from dataclasses import replace

import pytest

from mnemolog.domain.values.records import CommandRecord
from mnemolog.workers.log.kafka import cluster as kafka_cluster
from mnemolog.workers.log.kafka import log as kafka_log
from mnemolog.workers.log.kafka.log import KafkaLog
from tests.support.network import NetworkPath
from tests.support.system.sequencers import everything

pytestmark = pytest.mark.system


def run(kafka, story):
    """Run a scenario on a log behind a network path, and return the commands in Kafka."""
    cluster = kafka.topics(1)

    async def tell(path):
        log, direct = KafkaLog(replace(cluster, servers=path.url)), KafkaLog(cluster)
        try:
            await append(log, b"first")
            await story(log, path)
            await append(log, b"last")
            await direct.bounds(0)
            return [command.value for command in await everything(direct, "commands", 0)]
        finally:
            await log.close()
            await direct.close()

    with closing(NetworkPath(kafka.servers)) as path:
        return asyncio.run(tell(path))


def append(log, value):
    return log.append(0, [CommandRecord("1", {}, value)])


def test_guarantee_7_a_write_that_has_timed_out_is_not_sent_when_the_network_heals(kafka, monkeypatch):
    monkeypatch.setattr(kafka_log, "_ABANDONED_SECONDS", 0.1)
    monkeypatch.setattr(kafka_cluster, "_CLOSE_TIMEOUT_SECONDS", 1)

    async def story(log, path):
        path.cut()
        for value in (b"on its way", b"queued behind it"):
            with pytest.raises(TimeoutError):
                async with asyncio.timeout(0.05):
                    await append(log, value)
        await asyncio.gather(*log._discarding)
        path.heal()

    assert run(kafka, story) == [b"first", b"last"]


def test_a_cancelled_write_does_not_fail_other_writes(kafka):
    async def story(log, path):
        producer = log._appending
        path.cut(late=True)
        other = asyncio.create_task(append(log, b"other"))
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(0.05):
                await append(log, b"hung up")
        path.heal()
        await asyncio.gather(other, *log._discarding)
        assert log._appending is producer

    assert sorted(run(kafka, story)) == [b"first", b"hung up", b"last", b"other"]

"""A history on Kafka and Redis for audits to check."""

from __future__ import annotations

from pathlib import Path

import pytest

from mnemolog.domain.values.outcomes import Accepted
from mnemolog.domain.values.schema import Command
from mnemolog.projections.projector import Projector
from mnemolog.projections.redis_store import client as redis_wire
from mnemolog.projections.redis_store.store import RedisStore
from mnemolog.workers.log.kafka.cluster import Cluster
from mnemolog.workers.log.kafka.log import KafkaLog
from tests.support.redis_servers import shared_redis
from tests.support.sample_commands import add_memory, add_message, delete_memory
from tests.support.system.sequencers import Sequencers


def use(monkeypatch: pytest.MonkeyPatch, cluster: Cluster) -> None:
    """Point the command line at these topics."""
    for name, value in {
        "RUNTIME": "kafka",
        "KAFKA": cluster.servers,
        "PARTITIONS": str(cluster.partitions),
        "TOPIC_PREFIX": cluster.prefix,
        "REDIS": shared_redis(),
    }.items():
        monkeypatch.setenv(f"MNEMOLOG_{name}", value)


async def lived(cluster: Cluster, folder: Path, *, owners: int) -> str:
    """Add memories, erase some, and project them into Redis. Return an erased id."""
    folder.mkdir()  # noqa: ASYNC240 -- blocking is harmless in a test
    async with Sequencers(cluster, folder) as sequencers:
        ids = [await said(sequencers, add_memory(f"text {n}", invoker=f"i{n}")) for n in range(owners)]
        for n in range(owners):
            await said(sequencers, add_message(f"text {n}", invoker=f"i{n}"))
        for identifier in ids[::3]:
            await said(sequencers, delete_memory(identifier))
    await projected(cluster)
    return ids[0]


async def said(sequencers: Sequencers, command: Command) -> str:
    outcome = await sequencers.tell(command)
    assert isinstance(outcome.result, Accepted)
    return outcome.result.facts[0].subject.rpartition("/")[2]


async def projected(cluster: Cluster) -> None:
    log, store = KafkaLog(cluster), RedisStore(redis_wire.connect(shared_redis()), app=f"{cluster.prefix}mnemolog")
    for partition in range(cluster.partitions):
        projector = Projector(log, store, partition)
        while await projector.step():
            pass
    await store.close()
    await log.close()

"""The distributed runtime as processes: several partitions, writes through a gateway, a start with a million facts.

`python -m bench.kafka_scale [FACTS]` starts a local broker and Redis. On a machine with two cores, more than two
workers do not help.
"""

from __future__ import annotations

import asyncio
import json
import os
import sys
import tempfile
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from bench.core import record_of
from bench.kafka import quantiles
from bench.line import Line
from deploy.stack.kafka import Broker
from mnemolog.cluster.rebuild import fill_in_process
from mnemolog.domain.aggregates.memory import AddMemory, NewMemory, Owner
from mnemolog.domain.aggregates.session_commands import (
    AppendEvents,
    CreateSession,
    Emitter,
    InSpace,
    NewEvent,
    NewSession,
    SessionTarget,
)
from mnemolog.domain.aggregates.space import ByUser, CreateSpace, NewSpace
from mnemolog.domain.ports.audit import ignore_progress
from mnemolog.domain.values.ids import partition_of
from mnemolog.domain.values.records import CommandRecord
from mnemolog.domain.values.rules import Rules
from mnemolog.process import setup
from mnemolog.process.pool import processes
from mnemolog.settings.settings import Settings
from mnemolog.workers.log.kafka import KafkaLog
from mnemolog.workers.log.kafka_cluster import Cluster
from mnemolog.workers.log.sqlite import connect
from mnemolog.workers.sequencer.batch_limit import BATCH
from mnemolog.workers.sequencer.loop import SequencerLoop
from mnemolog.workers.sequencer.snapshot_sqlite import SqliteSnapshot
from tests.support.brokers import Kafka
from tests.support.doubles.snapshot import MemorySnapshot
from tests.support.killing.processes import Deployment, Node
from tests.support.redis_servers import RedisServer

_COMMANDS = 24_000
_LOOK = 0.1
_REBUILT = 48_000
_REBUILD_ID = "bench"
_PER_SECOND = 100
_EARLY, _WARM, _WRITES = 600, 12_000, 1_800
"""Writes just after the start, then while the broker's JVM still compiles, and then those that are measured."""
_LINES = 16
_FACTS = 1_000_000
_EVENTS = 200


def kafka_scale(folder: Path, facts: int = _FACTS) -> dict[str, float]:
    """Return figures per second and in milliseconds."""
    (folder / "broker").mkdir(parents=True)
    broker, redis = Broker(folder / "broker"), RedisServer()
    broker.start()
    kafka = Kafka(broker.servers, broker)
    figures: dict[str, float] = {}
    try:
        for workers in (1, 2, 4):
            (folder / f"spread-{workers}").mkdir()
            rate = asyncio.run(_measure_sequencers(kafka.topics(workers), redis, folder / f"spread-{workers}"))
            figures[f"commands sequenced per second, {workers} partitions and workers"] = rate
        figures |= asyncio.run(_measure_rebuild(kafka.topics(4), redis))
        (folder / "gateway").mkdir()
        with Deployment(kafka, redis, folder / "gateway", ("sequencer", "projector")) as deployment:
            figures |= _writes(deployment.gateways[0].url)
        figures |= asyncio.run(_warm(kafka.topics(1), folder, facts))
    finally:
        redis.remove()
        broker.stop()
    return {name: round(value, 2) for name, value in figures.items()}


def main() -> None:
    """Measure and print JSON."""
    setup.set_up()
    with tempfile.TemporaryDirectory(prefix="mnemolog-bench-") as base:
        print(json.dumps(kafka_scale(Path(base), *(int(facts) for facts in sys.argv[1:2])), indent=2))


async def _measure_sequencers(cluster: Cluster, redis: RedisServer, folder: Path) -> float:
    """Start a sequencer for each partition, send commands to all, and measure the time until all outcomes are there."""
    log = KafkaLog(cluster)
    await log.start()
    commands = _memories(_COMMANDS, cluster.partitions)
    settings = {
        "MNEMOLOG_KAFKA": cluster.servers,
        "MNEMOLOG_PARTITIONS": str(cluster.partitions),
        "MNEMOLOG_TOPIC_PREFIX": cluster.prefix,
        "MNEMOLOG_REDIS": redis.url,
    }
    nodes = [Node("sequencer", folder / f"{n}", settings) for n in range(cluster.partitions)]
    for node in nodes:
        node.start()
    _wait_for_assignment(nodes)
    begun = time.perf_counter()
    for partition, records in enumerate(commands):
        for first in range(0, len(records), BATCH):
            await log.append(partition, records[first : first + BATCH])
    ats, outcome_count = [0] * cluster.partitions, 0
    while outcome_count < _COMMANDS:
        for partition in range(cluster.partitions):
            outcomes = await log.outcomes(partition, ats[partition], 5_000)
            if outcomes:
                ats[partition] = outcomes[-1][0] + 1
                outcome_count += len(outcomes)
    took = time.perf_counter() - begun
    for node in nodes:
        node.stop()
    await log.close()
    return _COMMANDS / took


def _wait_for_assignment(nodes: Sequence[Node]) -> None:
    """Wait until each process has a partition, because the group's assignment is not to be measured."""
    while not all(len(node.partitions() or ()) == 1 for node in nodes):
        time.sleep(_LOOK)


async def _measure_rebuild(cluster: Cluster, redis: RedisServer) -> dict[str, float]:
    """Fill views in Redis from several partitions, with one process and with one per core."""
    log, rules = KafkaLog(cluster), Rules()
    await log.start()
    for partition, records in enumerate(_memories(_REBUILT, cluster.partitions)):
        sequencing = SequencerLoop(log, lambda: MemorySnapshot(bytes(32)), rules, partition, cluster.partitions)
        await sequencing.start()
        for first in range(0, len(records), BATCH):
            await log.append(partition, records[first : first + BATCH])
            while await sequencing.step() is not None:
                pass
    await log.close()
    settings = Settings(
        runtime="kafka",
        kafka=cluster.servers,
        partitions=cluster.partitions,
        topic_prefix=cluster.prefix,
        redis=redis.url,
    )
    figures = {}
    for jobs, label, versions in ((1, "one process", "23"), (os.cpu_count() or 1, "all cores", "45")):
        with processes(jobs, ignore_progress) as several:
            for version in versions:  # the first run only starts the processes
                arguments = [(settings, _REBUILD_ID, version, partition) for partition in range(cluster.partitions)]
                begun = time.perf_counter()
                async for _ in several.run(fill_in_process, arguments):
                    pass
                took = time.perf_counter() - begun
        figures[f"facts from Kafka rebuilt into Redis per second, {label}"] = _REBUILT / took
    return figures


def _memories(count: int, partitions: int) -> list[list[CommandRecord]]:
    """Return commands that add memories of many owners, by partition."""
    by_partition: list[list[CommandRecord]] = [[] for _ in range(partitions)]
    for number in range(count):
        target = Owner(agent=f"agent {number % 997}", invoker="i")
        record = record_of(AddMemory(target=target, parts=(NewMemory(content=f"memory {number}"),)))
        by_partition[partition_of(int(record.key), partitions)].append(record)
    return by_partition


def _writes(url: str) -> dict[str, float]:
    """Write through a gateway at a steady rate. A response means that all reads show the write."""
    line = Line(url, "")

    def write(number: int) -> bytes:
        body = {"agentID": f"a{number % 50}", "invokerID": "i", "content": f"memory {number}"}
        return line.request("POST", "/v1/memories", body)

    early = _send_at_rate(line, write, _EARLY)
    _send_at_rate(line, write, _WARM)
    bare = _send_at_rate(line, lambda _: line.request("GET", "/health/live"), _EARLY)
    written = _send_at_rate(line, write, _WRITES)
    figures: dict[str, float] = {}
    for label, took in (
        (f"write to readable at {_PER_SECOND}/s", written),
        ("the same just after the start of everything", early),
        (f"bare request at {_PER_SECOND}/s", bare),
    ):
        figures |= {f"{label}, {quantile}, ms": ms for quantile, ms in quantiles(took).items()}
    return figures


def _send_at_rate(line: Line, prepared: Callable[[int], bytes], count: int) -> list[float]:
    """Send requests at fixed times over several connections; return the ms from the planned time to the response."""
    took: list[float] = []
    begun = time.perf_counter()

    def send_share(first: int) -> None:
        own_line = line.again()
        for number in range(first, count, _LINES):
            due = begun + number / _PER_SECOND
            time.sleep(max(0.0, due - time.perf_counter()))
            own_line.ask(prepared(number))
            took.append((time.perf_counter() - due) * 1_000)

    with ThreadPoolExecutor(_LINES) as threads:
        list(threads.map(send_share, range(_LINES)))
    return took


async def _warm(cluster: Cluster, folder: Path, facts: int) -> dict[str, float]:
    """Decide many events of many sessions, then start again, with and without the snapshot."""
    log, rules = KafkaLog(cluster), Rules()
    await log.start()
    state = connect(folder / "state.db", durable=False)
    sequencing = SequencerLoop(log, lambda: SqliteSnapshot(state, rules), rules)
    await sequencing.start()

    async def decided(*records: CommandRecord) -> str:
        subject = ""
        for first in range(0, len(records), BATCH):
            await log.append(0, records[first : first + BATCH])
            while (transaction := await sequencing.step()) is not None:
                subject = transaction.facts[-1].headers["ce_subject"]
        return subject

    space = await decided(record_of(CreateSpace(target=ByUser(user="u"), parts=(NewSpace(),))))
    event = NewEvent(body={"content": "hello, this is an event"}, emitter=Emitter(type="user", id="u"))
    begun = time.perf_counter()
    for _ in range(max(1, facts // (100 * _EVENTS))):
        opened = CreateSession(target=InSpace(space=space, user="u"), parts=(NewSession(participants=["u"]),))
        session = await decided(record_of(opened))
        target = SessionTarget(space=space, user="u", session=session)
        await decided(*(record_of(AppendEvents(target=target, parts=(event,) * _EVENTS)) for _ in range(100)))
    figures = {"events sequenced per second, batches of 200": facts / (time.perf_counter() - begun)}
    sequencing.save()
    state.close()
    for name, file in (("warm", "state.db"), ("cold", "empty.db")):
        state = connect(folder / file, durable=False)
        again = SequencerLoop(log, lambda state=state: SqliteSnapshot(state, rules), rules)  # type: ignore[misc]
        begun = time.perf_counter()
        await again.start()
        figures[f"{name} start with {facts} facts, s"] = time.perf_counter() - begun
        state.close()
    await log.close()
    return figures


if __name__ == "__main__":
    main()

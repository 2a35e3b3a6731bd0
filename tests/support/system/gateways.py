"""A small deployment for tests: real Kafka and Redis, workers in a thread of the test, gateways as processes."""

from __future__ import annotations

import asyncio
import contextlib
import io
import json
import os
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Self

import pytest

from mnemolog.cli.main import main
from mnemolog.domain.values.errors import Unavailable
from mnemolog.domain.values.rules import Rules
from mnemolog.process.server_process import ServerProcess
from mnemolog.projections.projector import Projector
from mnemolog.projections.redis_store.client import connect
from mnemolog.projections.redis_store.store import RedisStore
from mnemolog.workers.log.kafka.cluster import Cluster
from mnemolog.workers.log.kafka.log import KafkaLog
from mnemolog.workers.sequencer.loop import SequencerLoop
from tests.support.doubles.snapshot import MemorySnapshot
from tests.support.waiting import until

KEY = "5e" * 32
_TIMEOUT = 30.0


class Workers:
    """A sequencer and a projector for each partition, on a loop in a thread."""

    def __init__(self, cluster: Cluster, redis: str, rules: Rules | None = None) -> None:
        self._cluster, self._redis, self._rules = cluster, redis, rules or Rules()
        self._projecting = threading.Event()
        self._projecting.set()
        self._resting: set[int] = set()
        self._held: set[int] = set()
        self._stopping = threading.Event()
        self._thread = threading.Thread(target=lambda: asyncio.run(self._main()), name="workers")

    def __enter__(self) -> Self:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._stopping.set()
        self._thread.join()

    def pause(self) -> None:
        """Stop projecting, and wait for running batches to finish."""
        self._projecting.clear()
        until(lambda: len(self._resting) >= self._cluster.partitions, 0.01, timeout=_TIMEOUT)

    def resume(self) -> None:
        """Resume projecting."""
        self._resting.clear()
        self._projecting.set()

    @contextlib.contextmanager
    def without_projector(self, partition: int) -> Iterator[None]:
        """Pause the projector of one partition, while the others go on."""
        self._held.add(partition)
        until(lambda: partition in self._resting)
        try:
            yield
        finally:
            self._held.clear()
            self._resting.clear()

    async def _main(self) -> None:
        deciding, projecting = KafkaLog(self._cluster), KafkaLog(self._cluster)
        store = RedisStore(connect(self._redis), app=f"{self._cluster.prefix}mnemolog")
        partitions = range(self._cluster.partitions)
        works = [self._sequence(deciding, p) for p in partitions] + [
            self._project(projecting, store, p) for p in partitions
        ]
        try:
            await asyncio.gather(*works)
        finally:
            for one in (deciding, projecting, store):
                await one.close()

    async def _sequence(self, log: KafkaLog, partition: int) -> None:
        sequencing = SequencerLoop(
            log, lambda: MemorySnapshot(bytes(32)), self._rules, partition, self._cluster.partitions
        )
        started = False
        while not self._stopping.is_set():
            try:
                if not started:
                    await sequencing.start()
                    started = True
                await sequencing.step()
            except Unavailable:
                started = False
                await asyncio.sleep(0.2)

    async def _project(self, log: KafkaLog, store: RedisStore, partition: int) -> None:
        projector = Projector(log, store, partition)
        while not self._stopping.is_set():
            try:
                if not self._projecting.is_set() or partition in self._held:
                    self._resting.add(partition)
                    await asyncio.sleep(0.02)
                else:
                    await projector.step()
            except Unavailable:
                await asyncio.sleep(0.2)


@contextlib.contextmanager
def gateway(folder: Path, cluster: Cluster, redis: str, *options: str, **more: str) -> Iterator[ServerProcess]:
    """Run a gateway with its own folder. The caller must wait until it is ready."""
    folder.mkdir(parents=True)
    with pytest.MonkeyPatch.context() as patch:
        surround(patch, cluster, redis, **more)
        process = ServerProcess(folder / "data", "--runtime", "kafka", *options)
    try:
        yield process
    finally:
        code = process.stop()
        assert code == 0, (folder / "server.log").read_text()[-3_000:]


def create_token(cluster, redis, tenant):
    """Return a new token with every right in a tenant."""
    printed = io.StringIO()
    with pytest.MonkeyPatch.context() as patch, contextlib.redirect_stdout(printed):
        surround(patch, cluster, redis.url)
        roles = ["--role=program", "--role=auditor", "--role=admin"]
        assert main(["tokens", "create", "--tenant", tenant, *roles, "--json"]) == 0
    return json.loads(printed.getvalue())["token"]


def surround(patch: pytest.MonkeyPatch, cluster: Cluster, redis: str, **more: str) -> None:
    """Set the distributed runtime's variables, and clear the developer's own."""
    for name in [name for name in os.environ if name.startswith("MNEMOLOG_") and "_TEST_" not in name]:
        patch.delenv(name)
    settings = {
        "runtime": "kafka",
        "kafka": cluster.servers,
        "partitions": str(cluster.partitions),
        "topic_prefix": cluster.prefix,
        "redis": redis,
        "token_key": KEY,
        "model": "hashing",
    }
    for name, value in {**settings, **more}.items():
        patch.setenv(f"MNEMOLOG_{name.upper()}", value)

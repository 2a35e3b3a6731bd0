"""Sequencers for all partitions of a Kafka, for tests that run them in one coroutine."""

from __future__ import annotations

import asyncio
import functools
import hashlib
import itertools
import sqlite3
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Self

from mnemolog.domain.codec import Envelope, decode_outcome, encode_command
from mnemolog.domain.routing import slot_of_command
from mnemolog.domain.values.ids import partition_of
from mnemolog.domain.values.outcomes import Outcome
from mnemolog.domain.values.records import CommandRecord, FactRecord
from mnemolog.domain.values.rules import Rules
from mnemolog.domain.values.schema import Command
from mnemolog.workers.log.kafka.cluster import Cluster
from mnemolog.workers.log.kafka.log import KafkaLog
from mnemolog.workers.log.sqlite.log import connect
from mnemolog.workers.sequencer.loop import SequencerLoop
from mnemolog.workers.sequencer.snapshot_sqlite import SqliteSnapshot

RULES = Rules()
_numbers = itertools.count(1)


def story(test: Callable[..., Awaitable[None]]) -> Callable[..., None]:
    """Run an async test in its own event loop."""

    @functools.wraps(test)
    def run(*args: Any, **kwargs: Any) -> None:
        asyncio.run(test(*args, **kwargs))  # type: ignore[arg-type]

    return run


def envelope(command: Command, *, identifier: str = "", tenant: str = "acme") -> Envelope:
    """Wrap a command in an envelope with a deterministic secret."""
    number = next(_numbers)
    identifier = identifier or f"command-{number}"
    slot = slot_of_command(tenant, identifier, command)
    secret = hashlib.sha256(identifier.encode()).digest()
    return Envelope(identifier, tenant, "client/sb", slot or 0, secret, command)


@dataclass
class Sequencers:
    """One log handle, with a sequencer and a snapshot file per partition."""

    cluster: Cluster
    folder: Path
    rules: Rules = RULES
    log: KafkaLog = field(init=False)
    each: list[SequencerLoop] = field(default_factory=list)
    read: list[int] = field(default_factory=list)
    connections: list[sqlite3.Connection] = field(default_factory=list)

    async def __aenter__(self) -> Self:
        self.log = KafkaLog(self.cluster)
        await self.log.start()
        for partition in range(self.cluster.partitions):
            state = connect(self.folder / f"state-{partition}.db", durable=False)
            self.connections.append(state)
            snapshot = _snapshot(state, self.rules)
            self.each.append(SequencerLoop(self.log, snapshot, self.rules, partition, self.cluster.partitions))
            self.read.append(await self.each[-1].start())
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.log.close()
        for state in self.connections:
            state.close()

    def save(self) -> None:
        """Save every partition's snapshot."""
        for sequencing in self.each:
            sequencing.save()

    def partition(self, spoken: Envelope) -> int:
        """Return a command's partition."""
        return partition_of(spoken.slot, self.cluster.partitions)

    async def append(self, *spoken: Envelope) -> None:
        """Append commands to their partitions."""
        for one in spoken:
            await self.log.append(self.partition(one), [encode_command(one)])

    async def drain(self, *partitions: int) -> list[Outcome]:
        """Decide all pending commands, optionally only in some partitions, and return the outcomes."""
        outcomes = []
        for partition in partitions or range(len(self.each)):
            await self.log.bounds(partition)  # Refresh the end offset, which may be stale from an earlier fetch.
            sequencing = self.each[partition]
            while (transaction := await sequencing.step()) is not None:
                outcomes += [decode_outcome(record) for record in transaction.outcomes]
        return outcomes

    async def tell(self, command: Command, identifier: str = "") -> Outcome:
        """Append a command, decide it, and return its outcome."""
        spoken = envelope(command, identifier=identifier)
        await self.append(spoken)
        (outcome,) = await self.drain(self.partition(spoken))
        return outcome

    async def facts(self) -> list[FactRecord]:
        return [r for p in range(self.cluster.partitions) for r in await everything(self.log, "facts", p)]

    async def commands(self) -> list[CommandRecord]:
        """Read the commands of all partitions, ordered by time."""
        read = [r for p in range(self.cluster.partitions) for r in await everything(self.log, "commands", p)]
        return sorted(read, key=lambda record: record.time)


async def everything(log: KafkaLog, topic: str, partition: int) -> list[Any]:
    """Read one partition of a topic from its start."""
    at, read = 0, []
    while records := await getattr(log, topic)(partition, at, 1_000):
        read.extend(records)
        at = records[-1].offset + 1
    return read


def _snapshot(state: sqlite3.Connection, rules: Rules) -> Any:
    return lambda: SqliteSnapshot(state, rules)

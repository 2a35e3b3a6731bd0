"""A database with a random history, including erasures and rejections."""

from __future__ import annotations

import asyncio
import random
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from itertools import count
from pathlib import Path

from mnemolog.audit.log_reader import Differences
from mnemolog.audit.verification import rederivation
from mnemolog.audit.verification.partition import (
    Check,
    PartitionReport,
    SlotHead,
    rederive_facts,
    verify_partition,
    walk_chains,
)
from mnemolog.audit.verification.rederivation import ChainSummary, DerivationCounts, candidates
from mnemolog.audit.verification.stores import FoldedViews
from mnemolog.domain.codec import decode_fact
from mnemolog.domain.ports.storage import Log
from mnemolog.domain.values.records import CONTROL_KEY
from mnemolog.domain.values.rules import Rules
from mnemolog.projections.projector import Projector, project
from mnemolog.projections.stores.sqlite import SqliteStore
from mnemolog.projections.stores.sqlite_dump import SqliteDump
from mnemolog.workers.log.sqlite.log import SqliteLog, connect
from mnemolog.workers.retention.eraser import proposals
from mnemolog.workers.sequencer.loop import SequencerLoop
from mnemolog.workers.sequencer.snapshot_sqlite import SqliteSnapshot
from mnemolog.workers.sequencer.state import State
from tests.support.doubles.snapshot import MemorySnapshot
from tests.support.given import KEY, NOON
from tests.support.logs import read_facts
from tests.support.simulation.clients import Clients


def make(path: Path, seed: int, rounds: int, before: Callable[[int], None] = lambda _: None) -> None:
    """Fill a new database with rounds of random commands, erasures and projection."""
    asyncio.run(_made(path, seed, rounds, before))


async def _made(path: Path, seed: int, rounds: int, told: Callable[[int], None]) -> None:
    dice = random.Random(seed)
    clock = count(NOON, 1_000)
    log, state = SqliteLog(path, lambda: next(clock)), connect(path, durable=False)
    store = SqliteStore(lambda: connect(path, durable=False))
    sequencing = SequencerLoop(log, lambda: SqliteSnapshot(state, Rules()), Rules())
    projector, clients = Projector(log, store), Clients(dice)
    await sequencing.start()
    for number in range(rounds):
        told(number)
        before = await log.end(0)
        await log.append(0, [said.record for said in clients.speak() if int(said.record.key) >= 0])
        while await sequencing.step() is not None:
            pass
        for record in await read_facts(log, 0, before):
            if record.key != CONTROL_KEY and record.value is not None:
                clients.learn(decode_fact(record))
        await log.append(0, proposals(sequencing.state, dice.randbytes))
    while await sequencing.step() is not None:
        pass
    while await projector.step():
        pass
    await store.close()
    state.close()
    await log.scrub()
    await log.close()


def _in_memory() -> State:
    return State(MemorySnapshot(KEY))


def verify(
    path: Path, heads: Sequence[SlotHead] = (), state: Callable[[], State] = _in_memory, shares: int = 0
) -> tuple[PartitionReport, FoldedViews]:
    """Verify a database and its views, optionally split into independent shares."""
    return asyncio.run(_verified(path, heads, state, shares))


async def _verified(
    path: Path, heads: Sequence[SlotHead], state: Callable[[], State], shares: int
) -> tuple[PartitionReport, FoldedViews]:
    log, views = SqliteLog(path, lambda: 0), connect(path, durable=False)
    try:
        check = Check(1, state, project, candidates(Rules()), SqliteDump(views), heads)
        return await verify_partition(log, 0, replace(check, apart=_Apart(log, check, shares)) if shares else check)
    finally:
        views.close()
        await log.close()


@dataclass
class _Apart:
    """An in-process `ParallelVerifier`."""

    log: Log
    check: Check
    count: int

    async def walk_chains(self, partition: int, heads: Sequence[SlotHead]) -> tuple[PartitionReport, ChainSummary]:
        return await walk_chains(self.log, partition, replace(self.check, heads=heads))

    async def rederive_facts(self, partition: int, to: ChainSummary) -> list[tuple[DerivationCounts, Differences]]:
        """Re-derive the facts of each share, using a separate state for each."""
        mine = rederivation.shares(partition, 1, to, self.count)
        return [await rederive_facts(self.log, share, self.check, to) for share in mine]


def heads_of(result: PartitionReport) -> list[SlotHead]:
    """Return the heads that a signer would have signed."""
    return [SlotHead("the head", slot, size, bytes.fromhex(root)) for slot, (size, root) in result.heads.items()]

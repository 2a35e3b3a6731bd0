"""Simulated power loss on the embedded log, where unflushed writes are fully or partly lost.

The test uses the real log, snapshot and views in one SQLite file. SQLite's flushes of the write-ahead log are recorded.
At random moments the files are copied. Beyond the last flush, the copy's write-ahead log is cut at an arbitrary byte,
or its blocks of 512 bytes are each kept, zeroed or overwritten, as a disk without power may leave them. If a checkpoint
has just run, each page of the copied database file is either the new one or the old one.

Afterwards, every committed fact and outcome is intact, no later commit is partial, and the sequencer resumes.
"""

from __future__ import annotations

import asyncio
import random
import shutil
import sqlite3
import subprocess
import uuid
from contextlib import closing
from pathlib import Path
from typing import NamedTuple

import pytest

from mnemolog.domain.aggregates.memory import AddMemory, NewMemory, Owner
from mnemolog.domain.codec import Envelope, encode_command
from mnemolog.domain.routing import slot_of_command
from mnemolog.domain.values.records import CommandRecord, Transaction
from mnemolog.domain.values.rules import Rules
from mnemolog.projections.projector import Projector
from mnemolog.projections.stores.sqlite import SqliteStore
from mnemolog.server.data_folder import FolderFiles
from mnemolog.workers.log.sqlite import log as sqlite
from mnemolog.workers.sequencer.loop import SequencerLoop
from mnemolog.workers.sequencer.snapshot_sqlite import SqliteSnapshot
from tests.support.crashes.disk import Flushes, record_flushes
from tests.support.logs import read_facts
from tests.support.simulation import invariants

pytestmark = pytest.mark.system

MOMENTS = 10
PAGE = 4_096
BLOCK = 512
HEAD, FRAME_HEAD = 32, 24
"""Header sizes in bytes, of the write-ahead log and of each frame."""


class Forced(NamedTuple):
    """The flushed length of a write-ahead log, and its salts, which change when the log is reset."""

    salts: bytes
    length: int


class Committed(NamedTuple):
    """The facts and outcomes of all completed commits."""

    facts: list[tuple[str, bytes | None]]
    outcomes: list[tuple[str, bytes]]


class Machine:
    """The components of the embedded runtime, opened on one folder."""

    def __init__(self, folder: FolderFiles) -> None:
        self.log = folder.log()
        self.store = SqliteStore(folder.connection)
        self._state = folder.connection()
        self.sequencing = SequencerLoop(self.log, lambda: SqliteSnapshot(self._state, Rules()), Rules())
        self.projector = Projector(self.log, self.store)

    async def work(self, dice: random.Random) -> None:
        """Append and decide some commands, and sometimes project and save."""
        for _ in range(dice.randint(1, 3)):
            await self.log.append(0, [command(dice) for _ in range(dice.randint(1, 6))])
        for _ in range(dice.randint(0, 2)):
            await self.sequencing.step()
        if dice.random() < 0.6:
            await self.projector.step()
        if dice.random() < 0.3:
            self.sequencing.save()

    async def said(self) -> tuple[list[tuple[str, bytes | None]], list[tuple[str, bytes]]]:
        facts = [(record.key, record.value) for record in await self.log.facts(0, 0, 100_000)]
        outcomes = [(record.key, record.value) for _, record in await self.log.outcomes(0, 0, 100_000)]
        return facts, outcomes

    async def close(self) -> None:
        """Close the files without an extra checkpoint."""
        await self.store.close()
        self._state.close()
        await self.log.close()


def command(dice: random.Random) -> CommandRecord:
    """Return a command that adds a memory of random length."""
    owner = Owner(agent="bot", invoker=dice.choice(["ann", "bob"]))
    add_memory = AddMemory(target=owner, parts=(NewMemory(content="word " * dice.randint(1, 600)),))
    identifier = str(uuid.UUID(int=dice.getrandbits(128), version=4))
    slot = slot_of_command("acme", identifier, add_memory)
    assert slot is not None
    return encode_command(Envelope(identifier, "acme", "test", slot, dice.randbytes(32), add_memory))


def measure_wal(raw: bytes) -> Forced:
    """Return a write-ahead log's current salts, and the offset at which its valid frames end."""
    end = HEAD
    while raw[end + 8 : end + 16] == raw[16:24] and end + FRAME_HEAD + PAGE <= len(raw):
        end += FRAME_HEAD + PAGE
    return Forced(raw[16:24], end)


def lose(dice: random.Random, copy: Path, forced: int) -> None:
    """Truncate or damage the unflushed part of a copied write-ahead log."""
    ahead = copy / "mnemolog.db-wal"
    raw = bytearray(ahead.read_bytes())
    if dice.random() < 0.5:
        raw = raw[: dice.randint(forced, max(forced, len(raw)))]
    else:
        for at in range(forced, len(raw), BLOCK):
            size = min(BLOCK, len(raw) - at)
            raw[at : at + size] = dice.choice([raw[at : at + size], bytes(size), dice.randbytes(size)])
    ahead.write_bytes(raw)
    (copy / "mnemolog.db-shm").unlink(missing_ok=True)  # shared memory does not survive a power loss


def fold_in(data: Path) -> None:
    """Checkpoint the write-ahead log into the database file."""
    with closing(sqlite3.connect(data / "mnemolog.db")) as database:
        database.execute("PRAGMA wal_checkpoint(PASSIVE)")


def folded_by_half(dice: random.Random, data: Path, copy: Path) -> None:
    """Simulate an interrupted checkpoint, which leaves some old pages in the copy."""
    before = (copy / "mnemolog.db").read_bytes()
    fold_in(data)
    copied(data, copy)
    after = bytearray((copy / "mnemolog.db").read_bytes())
    for at in range(0, len(before), PAGE):
        if dice.random() < 0.5:
            after[at : at + PAGE] = before[at : at + PAGE]
    (copy / "mnemolog.db").write_bytes(after)


def copied(data: Path, copy: Path) -> None:
    """Copy a folder in a subprocess, because opening SQLite's files here would drop its locks."""
    shutil.rmtree(copy, ignore_errors=True)
    subprocess.run(["cp", "-r", str(data), str(copy)], check=True)  # noqa: S607 -- a tool that every system has


@pytest.mark.parametrize("seed", range(3))
def test_guarantee_9_power_loss_never_loses_flushed_data(
    seed: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    # The test checkpoints the log manually, so that it can interrupt a checkpoint.
    monkeypatch.setattr(sqlite, "_CHECKPOINT_AT_PAGES", 0)
    with record_flushes(tmp_path) as flushes:
        asyncio.run(story(random.Random(seed), tmp_path / "data", tmp_path / "copy", flushes))


async def story(dice: random.Random, data: Path, copy: Path, flushes: Flushes) -> None:
    """Run a workload, and simulate ten power losses on copies."""
    machine = Machine(FolderFiles(data))
    await machine.sequencing.start()
    promised = Committed([], [])
    commit = machine.log.commit

    async def noted(partition: int, transaction: Transaction) -> int:
        nonlocal promised
        end = await commit(partition, transaction)
        promised = Committed(*await machine.said())
        return end

    machine.log.commit = noted  # type: ignore[method-assign]
    for _ in range(MOMENTS):
        for _ in range(dice.randint(1, 8)):
            await machine.work(dice)
            if dice.random() < 0.2:
                fold_in(data)
        copied(data, copy)
        if dice.random() < 0.4:
            folded_by_half(dice, data, copy)
        forced = measure_wal(flushes.read(data / "mnemolog.db-wal"))
        assert forced.salts == measure_wal((copy / "mnemolog.db-wal").read_bytes()).salts
        lose(dice, copy, forced.length)
        await judge(dice, copy, promised)
    await machine.close()


async def judge(dice: random.Random, copy: Path, promised: Committed) -> None:
    """Restart on the damaged copy and check it."""
    machine = Machine(FolderFiles(copy))
    await machine.sequencing.start()
    facts, outcomes = await machine.said()
    assert facts[: len(promised.facts)] == promised.facts
    assert outcomes[: len(promised.outcomes)] == promised.outcomes
    invariants.sound(await read_facts(machine.log), whole=True)
    await machine.log.append(0, [command(dice)])
    while await machine.sequencing.step() is not None:
        pass
    while await machine.projector.step():
        pass
    invariants.sound(await read_facts(machine.log), whole=True)
    assert invariants.dump(machine.store) == invariants.dump(await invariants.rebuilt(machine.log))
    (sound,) = machine.store._db.execute("PRAGMA integrity_check").fetchone()
    assert sound == "ok"
    await machine.close()

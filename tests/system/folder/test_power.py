"""Power loss on the embedded log: what was written and not yet forced to disk is dropped, or half of it.

Played on the real log, snapshot and views in one SQLite file. SQLite's flushes of the write-ahead log are recorded.
At random moments the files are copied. Beyond the last flush, the copy's write-ahead log is cut at an arbitrary byte,
or its blocks of 512 bytes are each kept, zeroed or overwritten, as a disk without power may leave them. If a checkpoint
has just run, each page of the copied database file is either the new one or the old one.

Afterwards: every committed fact and outcome is there to the byte, nothing of a later one is there by half, and the
sequencer goes on.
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
from mnemolog.workers.log import sqlite
from mnemolog.workers.sequencer.loop import SequencerLoop
from mnemolog.workers.sequencer.snapshot_sqlite import SqliteSnapshot
from tests.support.crashes.disk import Flushes, record_flushes
from tests.support.simulation import invariants

pytestmark = pytest.mark.system

MOMENTS = 10
PAGE = 4_096
BLOCK = 512
HEAD, FRAME_HEAD = 32, 24
"""Bytes of the write-ahead log's own head, and of the head of each page in it."""


class Forced(NamedTuple):
    """Up to where a write-ahead log has been forced to disk; its salts change when it begins anew."""

    salts: bytes
    length: int


class Committed(NamedTuple):
    """What commits that have returned promise: all facts and outcomes, to the byte."""

    facts: list[tuple[str, bytes | None]]
    outcomes: list[tuple[str, bytes]]


class Machine:
    """The embedded runtime's parts on one folder."""

    def __init__(self, folder: FolderFiles) -> None:
        """Open the folder."""
        self.log = folder.log()
        self.store = SqliteStore(folder.connection)
        self._state = folder.connection()
        self.sequencing = SequencerLoop(self.log, lambda: SqliteSnapshot(self._state, Rules()), Rules())
        self.projector = Projector(self.log, self.store)

    async def work(self, dice: random.Random) -> None:
        """Take some commands in, decide some of what there is; project and save sometimes."""
        for _ in range(dice.randint(1, 3)):
            await self.log.append(0, [command(dice) for _ in range(dice.randint(1, 6))])
        for _ in range(dice.randint(0, 2)):
            await self.sequencing.step()
        if dice.random() < 0.6:
            await self.projector.step()
        if dice.random() < 0.3:
            self.sequencing.save()

    async def said(self) -> tuple[list[tuple[str, bytes | None]], list[tuple[str, bytes]]]:
        """Return all facts and outcomes."""
        facts = [(record.key, record.value) for record in await self.log.facts(0, 0, 100_000)]
        outcomes = [(record.key, record.value) for _, record in await self.log.outcomes(0, 0, 100_000)]
        return facts, outcomes

    async def close(self) -> None:
        """Close the files, without folding anything in that a power loss would not."""
        await self.store.close()
        self._state.close()
        await self.log.close()


def command(dice: random.Random) -> CommandRecord:
    """Return a command to keep a text of some length."""
    owner = Owner(agent="bot", invoker=dice.choice(["ann", "bob"]))
    add_memory = AddMemory(target=owner, parts=(NewMemory(content="word " * dice.randint(1, 600)),))
    identifier = str(uuid.UUID(int=dice.getrandbits(128), version=4))
    slot = slot_of_command("acme", identifier, add_memory)
    assert slot is not None
    return encode_command(Envelope(identifier, "acme", "test", slot, dice.randbytes(32), add_memory))


def measure_wal(raw: bytes) -> Forced:
    """Return the salts of a write-ahead log, and the end of the pages that have these salts."""
    end = HEAD
    while raw[end + 8 : end + 16] == raw[16:24] and end + FRAME_HEAD + PAGE <= len(raw):
        end += FRAME_HEAD + PAGE
    return Forced(raw[16:24], end)


def lose(dice: random.Random, copy: Path, forced: int) -> None:
    """Take from a copied write-ahead log what had not been forced to disk, or damage it."""
    ahead = copy / "mnemolog.db-wal"
    raw = bytearray(ahead.read_bytes())
    if dice.random() < 0.5:
        raw = raw[: dice.randint(forced, max(forced, len(raw)))]
    else:
        for at in range(forced, len(raw), BLOCK):
            size = min(BLOCK, len(raw) - at)
            raw[at : at + size] = dice.choice([raw[at : at + size], bytes(size), dice.randbytes(size)])
    ahead.write_bytes(raw)
    (copy / "mnemolog.db-shm").unlink(missing_ok=True)  # memory, not disk


def fold_in(data: Path) -> None:
    """Checkpoint the write-ahead log into the database file."""
    with closing(sqlite3.connect(data / "mnemolog.db")) as database:
        database.execute("PRAGMA wal_checkpoint(PASSIVE)")


def folded_by_half(dice: random.Random, data: Path, copy: Path) -> None:
    """Fold the log in; in the copy, some pages of the file are still those from before."""
    before = (copy / "mnemolog.db").read_bytes()
    fold_in(data)
    copied(data, copy)
    after = bytearray((copy / "mnemolog.db").read_bytes())
    for at in range(0, len(before), PAGE):
        if dice.random() < 0.5:
            after[at : at + PAGE] = before[at : at + PAGE]
    (copy / "mnemolog.db").write_bytes(after)


def copied(data: Path, copy: Path) -> None:
    """Copy a folder by another process: to open SQLite's files in this one would drop its locks."""
    shutil.rmtree(copy, ignore_errors=True)
    subprocess.run(["cp", "-r", str(data), str(copy)], check=True)  # noqa: S607 -- a tool that every system has


@pytest.mark.parametrize("seed", range(3))
def test_guarantee_9_power_loss_never_loses_flushed_data(
    seed: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Facts and outcomes of every commit that has returned; the rest is whole or not there, and the work goes on."""
    # The test itself checkpoints the log, so that it can interrupt a checkpoint.
    monkeypatch.setattr(sqlite, "_CHECKPOINT_AT_PAGES", 0)
    with record_flushes(tmp_path) as flushes:
        asyncio.run(story(random.Random(seed), tmp_path / "data", tmp_path / "copy", flushes))


async def story(dice: random.Random, data: Path, copy: Path, flushes: Flushes) -> None:
    """Work, and lose power at ten moments, each in a copy."""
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
    """Start on what is left."""
    machine = Machine(FolderFiles(copy))
    await machine.sequencing.start()
    facts, outcomes = await machine.said()
    assert facts[: len(promised.facts)] == promised.facts
    assert outcomes[: len(promised.outcomes)] == promised.outcomes
    invariants.sound(await invariants.read(machine.log), whole=True)
    await machine.log.append(0, [command(dice)])
    while await machine.sequencing.step() is not None:
        pass
    while await machine.projector.step():
        pass
    invariants.sound(await invariants.read(machine.log), whole=True)
    assert invariants.dump(machine.store) == invariants.dump(await invariants.rebuilt(machine.log))
    (sound,) = machine.store._db.execute("PRAGMA integrity_check").fetchone()
    assert sound == "ok"
    await machine.close()

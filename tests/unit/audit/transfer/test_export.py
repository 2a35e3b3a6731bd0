"""Export and import preserve bytes, heads and decisions, across partition counts and epochs."""

from __future__ import annotations

import asyncio
import json
import random
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from itertools import count
from pathlib import Path
from typing import Any

import pytest

from mnemolog.audit.transfer.copying import NotEmpty, import_facts
from mnemolog.audit.transfer.export import ExportManifest, export, open_export
from mnemolog.audit.verification.partition import Check, PartitionReport, verify_partition
from mnemolog.audit.verification.rederivation import candidates
from mnemolog.domain.ports.storage import Log
from mnemolog.domain.values.errors import Corrupt, Fenced, Malformed
from mnemolog.domain.values.rules import Rules
from mnemolog.projections.projector import project
from mnemolog.workers.log.sqlite.log import SqliteLog
from mnemolog.workers.sequencer.loop import SequencerLoop
from mnemolog.workers.sequencer.state import State
from tests.support.doubles.log import MemoryLog
from tests.support.doubles.snapshot import MemorySnapshot
from tests.support.given import KEY, NOON
from tests.support.histories import Told
from tests.support.logs import read_facts

pytestmark = pytest.mark.unit


@asynccontextmanager
async def empty(partitions: int, folder: Path) -> AsyncIterator[Any]:
    """Open an empty log: SQLite for one partition, or in memory for several."""
    clock = count(NOON + 1_000_000_000, 1_000)
    if partitions > 1:
        yield MemoryLog(lambda: next(clock), partitions=partitions, marker=lambda: 1)
        return
    log = SqliteLog(folder / "new.db", lambda: next(clock))
    yield log
    await log.close()


async def exported(log: Log, partitions: int, folder: Path) -> ExportManifest:
    folder.mkdir()  # noqa: ASYNC240 -- no other task is running
    return await export(log, partitions, folder, ExportManifest("now", {}))


async def sound(log: Log, partitions: int) -> list[PartitionReport]:
    """Assert that every partition verifies."""
    check = Check(partitions, lambda: State(MemorySnapshot(KEY)), project, candidates(Rules()))
    results = [(await verify_partition(log, partition, check))[0] for partition in range(partitions)]
    assert [text for one in results for text in one.found.said] == []
    return results


@pytest.mark.parametrize(("here", "there"), [(1, 4), (4, 1), (4, 2), (2, 8)])
def test_an_imported_log_equals_the_original_and_accepts_new_commands(tmp_path: Path, here: int, there: int) -> None:

    async def told() -> None:
        told = await Told(here, here).more(150)
        first = await exported(told.log, here, tmp_path / "a")
        async with empty(there, tmp_path) as log:
            assert await import_facts(log, there, tmp_path / "a") == first.facts > 20
            await sound(log, there)
            again = await exported(log, there, tmp_path / "b")
            assert (again.sha256, again.heads) == (first.sha256, first.heads)
            assert again.epoch == first.epoch + 1
            fresh = await more(told, log, there)
            results = await sound(log, there)
            assert 0 < sum(one.derived for one in results) <= fresh
            last = await exported(log, there, tmp_path / "c")
            back = MemoryLog(lambda: NOON, partitions=here)
            await import_facts(back, here, tmp_path / "c")
            assert (await exported(back, here, tmp_path / "d")).heads == last.heads

    asyncio.run(told())


async def more(told: Told, log: Any, partitions: int) -> int:
    """Send more commands from the same clients to the new log, and return the number of new facts."""
    nodes = [SequencerLoop(log, lambda: MemorySnapshot(KEY), Rules(), p, partitions) for p in range(partitions)]
    for node in nodes:
        await node.start()
    for said in [said for _ in range(40) for said in told.clients.speak()]:
        await log.append(said.slot % partitions, [said.record])
        while await nodes[said.slot % partitions].step() is not None:
            pass
    found = 0
    for partition in range(partitions):
        for record in await read_facts(log, partition):
            found += record.value is not None and record.headers.get("source", "").startswith("1:")
    return found


class Dying:
    """A log that simulates a crash after a number of commits."""

    def __init__(self, log: Any, commits: int) -> None:
        self._log, self._left = log, commits

    def __getattr__(self, name: str) -> Any:
        return getattr(self._log, name)

    async def commit(self, partition: int, transaction: Any) -> int:
        self._left -= 1
        if self._left < 0:
            raise Fenced
        return int(await self._log.commit(partition, transaction))


def test_an_interrupted_import_can_be_resumed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """No sequencer may start on the log until the import is complete."""
    monkeypatch.setattr("mnemolog.audit.transfer.copying._BATCH_RECORDS", 7)

    async def told() -> None:
        told = await Told(5, 2).more(80)
        manifest = await exported(told.log, 2, tmp_path / "a")
        log = MemoryLog(lambda: NOON, partitions=2)
        await import_facts(counter := Dying(MemoryLog(lambda: NOON, partitions=2), 1_000), 2, tmp_path / "a")
        all_commits = 1_000 - counter._left
        for commits in (2, 1, all_commits - 4):  # The third attempt crashes at the last commit.
            with pytest.raises(Fenced):
                await import_facts(Dying(log, commits), 2, tmp_path / "a")
        with pytest.raises(Corrupt, match="not the log that these facts came from"):
            await SequencerLoop(log, lambda: MemorySnapshot(KEY), Rules(), 1, 2).start()
        await import_facts(log, 2, tmp_path / "a")
        assert await import_facts(log, 2, tmp_path / "a") == manifest.facts, "done twice changes nothing"
        assert (await exported(log, 2, tmp_path / "b")).sha256 == manifest.sha256

    asyncio.run(told())


def test_an_import_into_a_log_that_is_not_empty_is_rejected(tmp_path: Path) -> None:

    async def told() -> None:
        await exported((await Told(6, 1).more(40)).log, 1, tmp_path / "a")
        other = (await Told(7, 1).more(40)).log
        await exported(other, 1, tmp_path / "b")
        with pytest.raises(NotEmpty):
            await import_facts(other, 1, tmp_path / "a")
        log = MemoryLog(lambda: NOON)
        await import_facts(log, 1, tmp_path / "b")
        with pytest.raises(NotEmpty):
            await import_facts(log, 1, tmp_path / "a")

    asyncio.run(told())


def test_a_tampered_or_filtered_export_is_not_imported(tmp_path: Path) -> None:
    """The manifest detects a changed line. If the manifest was changed to match, the chains detect it."""

    async def told() -> None:
        dice = random.Random(1)
        log = (await Told(8, 1).more(60)).log
        manifest = await exported(log, 1, tmp_path / "a")
        lines = (tmp_path / "a" / "facts.jsonl").read_bytes().splitlines(keepends=True)
        for number in range(8):
            at = dice.randrange(len(lines))
            said = json.loads(lines[at])
            said["value"] = said["value"].replace('"salt":"', '"salt":"0')
            changed = [*lines[:at], json.dumps(said).encode() + b"\n", *lines[at + 1 :]]
            if number % 2:
                changed = [*lines[:at], *lines[at + 1 :]]
            (tmp_path / "a" / "facts.jsonl").write_bytes(b"".join(changed))
            (tmp_path / "a" / "manifest.json").write_bytes(manifest.text())
            with pytest.raises(Malformed):
                await import_facts(MemoryLog(lambda: NOON), 1, tmp_path / "a")
            forged = ExportManifest.parse(manifest.text())
            forged.sha256 = _digest(tmp_path / "a" / "facts.jsonl")
            (tmp_path / "a" / "manifest.json").write_bytes(forged.text())
            with pytest.raises(Corrupt):
                await import_facts(MemoryLog(lambda: NOON), 1, tmp_path / "a")
        (tmp_path / "p").mkdir()
        part = ExportManifest("now", {"tenant": "acme"})
        await export(log, 1, tmp_path / "p", part, lambda record: record.headers["tenant"] == "acme")
        assert open_export(tmp_path / "p").facts == part.facts < manifest.facts
        with pytest.raises(Malformed, match="filtered"):
            await import_facts(MemoryLog(lambda: NOON), 1, tmp_path / "p")

    asyncio.run(told())


def _digest(file: Path) -> str:
    import hashlib

    return hashlib.sha256(file.read_bytes()).hexdigest()

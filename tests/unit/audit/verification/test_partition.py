"""Writes and erasures by a running server are not reported as differences."""

from __future__ import annotations

import asyncio
import sqlite3
from pathlib import Path
from typing import Any

import pytest

from mnemolog.audit.log_reader import Differences
from mnemolog.audit.verification import rederivation
from mnemolog.audit.verification.partition import Check, verify_partition
from mnemolog.audit.verification.rederivation import candidates
from mnemolog.domain.values.rules import Rules
from mnemolog.projections.projector import project
from mnemolog.projections.stores.sqlite_dump import SqliteDump
from mnemolog.workers.log.sqlite.log import connect
from mnemolog.workers.sequencer.snapshot_sqlite import SqliteSnapshot
from mnemolog.workers.sequencer.state import State
from tests.support.audit import scenes
from tests.support.audit.busy import Busy, Folder
from tests.support.doubles.snapshot import MemorySnapshot
from tests.support.given import KEY
from tests.support.sample_commands import add_memory, delete_memory, update_memory

pytestmark = pytest.mark.unit


@pytest.mark.parametrize("erasing", [False, True])
def test_concurrent_writes_and_erasures_are_not_reported_as_differences(tmp_path: Path, erasing: bool) -> None:

    async def told() -> None:
        folder = Folder(tmp_path / "m.db")
        await folder.sequencing.start()
        ids = await folder.say(*(add_memory(f"text {n}") for n in range(6)))
        if erasing:
            happens: list[list[Any]] = [[delete_memory(ids[0])], [delete_memory(ids[3])]]
        else:
            happens = [[update_memory(ids[0], content="new")], [add_memory("more"), add_memory("and more")]]
        busy, views = Busy(folder, happens), connect(folder.path, durable=False)
        check = Check(1, lambda: State(MemorySnapshot(KEY)), project, candidates(Rules()), SqliteDump(views))
        result, _ = await verify_partition(busy, 0, check)
        assert result.found == Differences()
        assert result.rows == (4 if erasing else 8)
        views.close()
        await busy.log.close()
        await folder.store.close()
        await folder.log.close()

    asyncio.run(told())


def test_saving_the_state_during_verification_changes_no_result(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    path = tmp_path / "m.db"
    scenes.make(path, 12, 600)
    whole, _ = scenes.verify(path)
    assert whole.found == Differences()
    assert whole.derived > 50
    for save_at in (0, 12):
        monkeypatch.setattr(rederivation, "_SAVE_AT", save_at)
        saved, _ = scenes.verify(
            path, state=lambda: State(SqliteSnapshot(sqlite3.connect(":memory:", isolation_level=None), Rules()))
        )
        assert saved == whole, save_at

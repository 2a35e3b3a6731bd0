"""Every single change to a copy of the log or views is detected, and an untouched copy passes.

To try more changes: MNEMOLOG_TEST_TAMPERINGS=1000 pytest tests/unit/audit/test_tampering.py
"""

from __future__ import annotations

import asyncio
import os
import random
import shutil
import sqlite3
from collections.abc import Sequence
from pathlib import Path

import pytest

from mnemolog.audit.log_reader import Differences
from mnemolog.domain.values.times import DAY
from mnemolog.workers.log.sqlite.log import SqliteLog
from tests.support.audit import scenes
from tests.support.audit.tampering import OF_THE_LOG, OF_THE_VIEWS, Change
from tests.support.effort import scale_examples
from tests.support.given import NOON

pytestmark = pytest.mark.unit

CHANGES = int(os.environ.get("MNEMOLOG_TEST_TAMPERINGS", scale_examples(90)))
SEED = 3


@pytest.fixture(scope="module")
def scene(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Provide a database with a few hundred facts."""
    path = tmp_path_factory.mktemp("scene") / "mnemolog.db"
    scenes.make(path, SEED, 300)
    return path


def expired(scene: Path, path: Path) -> Path:
    """Return a copy in which all but the newest commands have expired."""
    shutil.copy(scene, path)

    async def expire() -> None:
        log = SqliteLog(path, lambda: NOON)
        await log.expire(NOON + DAY, NOON + DAY)
        await log.scrub()
        await log.close()

    asyncio.run(expire())
    return path


def unnoticed(scene: Path, folder: Path, changes: Sequence[Change], count: int, *, seed: int) -> list[str]:
    """Apply each change to its own copy, and return the changes that verification misses.

    Verification alternates between checking all slots together and splitting them as a process pool would.
    """
    heads = scenes.heads_of(scenes.verify(scene)[0])
    copy, missed = folder / "copy.db", []
    for number in range(count):
        dice = random.Random(f"{seed} {number}")
        shutil.copy(scene, copy)
        database = sqlite3.connect(copy, isolation_level=None)
        change = changes[number % len(changes)]
        what = change(database, dice)
        database.close()
        found = scenes.verify(copy, heads, shares=number // len(changes) % 3)[0].found
        if not found.count:
            missed.append(f"{change.__name__} {number}: {what}")
    return missed


@pytest.mark.timeout(1_800)
def test_any_tampering_with_the_log_is_detected(scene: Path, tmp_path: Path) -> None:
    assert unnoticed(scene, tmp_path, OF_THE_LOG, CHANGES, seed=1) == []


@pytest.mark.timeout(1_800)
def test_tampering_with_chained_data_is_detected_even_after_the_commands_expire(scene: Path, tmp_path: Path) -> None:
    """Without the commands, tampering can only be detected through chains, ordinals and signed heads.

    The `source` header is exempt, because no link covers it.
    """
    old = expired(scene, tmp_path / "old.db")
    missed = unnoticed(old, tmp_path, OF_THE_LOG, CHANGES, seed=2)
    assert [what for what in missed if "header source" not in what] == []


@pytest.mark.timeout(1_800)
def test_any_tampering_with_a_view_is_detected(scene: Path, tmp_path: Path) -> None:
    assert unnoticed(scene, tmp_path, OF_THE_VIEWS, CHANGES // 2, seed=3) == []


@pytest.mark.parametrize("seed", range(4, 4 + max(1, CHANGES // 20)))
def test_guarantee_7_chains_verify_across_erasures(tmp_path: Path, seed: int) -> None:
    """The chains must also verify after commands have expired."""
    path = tmp_path / "untouched.db"
    scenes.make(path, seed, 150)
    result, _ = scenes.verify(path)
    assert result.found == Differences()
    assert result.derived > 0
    shared, _ = scenes.verify(path, shares=3)
    assert shared == result
    old, _ = scenes.verify(expired(path, tmp_path / "old.db"), scenes.heads_of(result))
    assert old.found == Differences()
    assert old.heads == result.heads
    assert scenes.verify(tmp_path / "old.db", shares=2)[0] == old

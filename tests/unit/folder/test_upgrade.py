"""The current code opens the released data folders in `tests/golden/folders` without losing or changing anything."""

from __future__ import annotations

import asyncio
import gzip
import json
from pathlib import Path

import pytest

from mnemolog.domain.values.records import CONTROL_KEY, FactRecord
from mnemolog.workers.log.sqlite.log import SqliteLog
from tests.golden.make_folder import FOLDERS, UNDECIDED
from tests.support import sample_commands
from tests.support.audit import scenes
from tests.support.command_line import Run, bring

pytestmark = pytest.mark.unit


def everything(path: Path) -> list[FactRecord]:
    """Return all records except the control record."""

    async def read() -> list[FactRecord]:
        log = SqliteLog(path, lambda: 0)
        records = await log.facts(0, 0, 1_000_000)
        await log.close()
        return [record for record in records if record.key != CONTROL_KEY]

    return asyncio.run(read())


@pytest.mark.parametrize("released", sorted(FOLDERS.glob("*.db.gz")), ids=lambda path: path.name)
def test_a_folder_from_an_earlier_release_is_upgraded_and_still_verifies(released: Path, run: Run, data: Path) -> None:
    """Old decisions are reproduced, views are correct or rebuilt, and pending commands are decided.

    If views differ: `VERSION` in `projections/views/__init__.py` must be raised with every change of a view.
    """
    data.mkdir()
    database = data / "mnemolog.db"
    database.write_bytes(gzip.decompress(released.read_bytes()))
    before = everything(database)
    assert run("audit", "verify").code == 0, "whatever opens the folder first makes its views anew"
    result, _ = scenes.verify(database)
    assert not result.found.count, result.found.said
    assert result.derived, "old commands are decided again, and give the same facts"
    bring(data, sample_commands.add_memory("said after the upgrade"))
    assert run("clients", "create", "--tenant", "acme").code == 0
    after = everything(database)
    assert after[: len(before)] == before
    texts = [
        json.loads(record.value or b"{}")["body"].get("content") for record in after[len(before) :] if record.value
    ]
    assert [text for text in texts if text] == [UNDECIDED, "said after the upgrade"]
    said = run("audit", "verify")
    assert said.code == 0, said

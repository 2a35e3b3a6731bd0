"""Snapshots drop expired rows, and leave some of the disk free."""

from contextlib import closing
from dataclasses import replace
from types import SimpleNamespace

import pytest

from mnemolog.domain.aggregates.state import Acceptance, Slot
from mnemolog.domain.values.records import START
from mnemolog.domain.values.rules import Rules
from mnemolog.domain.values.times import DAY
from mnemolog.workers.log.sqlite.log import connect
from mnemolog.workers.sequencer import snapshot_file, snapshot_sqlite
from mnemolog.workers.sequencer.snapshot_file import SnapshotFolder
from mnemolog.workers.sequencer.snapshot_sqlite import SqliteSnapshot
from mnemolog.workers.sequencer.state import empty_delta

pytestmark = pytest.mark.unit
GIB = 1 << 30


@pytest.mark.parametrize(("total", "spare"), [(10 * GIB, GIB // 2), (1_000 * GIB, GIB)])
def test_a_disk_is_full_below_both_five_percent_and_one_gibibyte(tmp_path, monkeypatch, total, spare):
    disk = SimpleNamespace(total=total, free=spare)
    monkeypatch.setattr(snapshot_file, "shutil", SimpleNamespace(disk_usage=lambda _: disk))
    folder = SnapshotFolder(tmp_path, "")
    assert folder.make_room(0, {0})
    disk.free -= 1
    assert not folder.make_room(0, {0})


def test_a_snapshot_that_was_cleared_while_pruning_is_pruned_during_the_replay(tmp_path, monkeypatch):
    monkeypatch.setattr(snapshot_sqlite, "_MOST_AGED_ROWS", 2)
    with closing(connect(tmp_path / "0.db", durable=False, alone=True)) as database:
        snapshot = SqliteSnapshot(database, Rules())

        def save(**changes):
            assert snapshot.save(replace(empty_delta(), **changes), 0, START, "")

        def accept(count):
            rows = {(1, f"c{number}"): (Acceptance(number, DAY, ()),) for number in range(count)}
            save(acceptances=rows, slots={1: Slot(count, DAY)})

        accept(3)
        save(slots={1: Slot(4, 9 * DAY)})
        assert len(snapshot.newest(1, 9)) == 1

        snapshot.clear()
        save(slots={2: Slot(1, DAY)})
        accept(1)
        save(slots={1: Slot(2, 3 * DAY)})
        assert not snapshot.newest(1, 9)

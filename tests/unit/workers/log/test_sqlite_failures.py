"""The embedded log tells damaged data from a busy file, and never reports an unfinished scrub as done."""

import os
import sqlite3
from contextlib import closing
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from mnemolog.domain.values.errors import Corrupt
from mnemolog.workers.log.sqlite import locks as sqlite_locks
from mnemolog.workers.log.sqlite import log as sqlite
from mnemolog.workers.log.sqlite.checkpoint import restart_wal
from mnemolog.workers.log.sqlite.packing import unpack_headers, unpack_outcome
from tests.support.system.sequencers import story

pytestmark = pytest.mark.unit


@pytest.fixture
def path(tmp_path):
    return tmp_path / "mnemolog.db"


@pytest.fixture
def log(path):
    log = sqlite.SqliteLog(path, lambda: 0)
    yield log
    log.disconnect()


def make_error(code):
    error = sqlite3.OperationalError("failed")
    error.sqlite_errorcode = code
    return error


@pytest.mark.parametrize("stored", [b"\x01\xff\xff", b"\xff", "{"], ids=["compressed", "not UTF-8", "not JSON"])
def test_damaged_headers_are_corrupt(stored):
    with pytest.raises(Corrupt, match="mnemolog repair"):
        unpack_headers(stored, "key")


def test_an_outcome_may_be_uncompressed_but_not_damaged():
    assert unpack_outcome(b'{"status":"accepted"}') == b'{"status":"accepted"}'
    with pytest.raises(Corrupt, match="mnemolog repair"):
        unpack_outcome(b"\x01\xff\xff")


@pytest.mark.parametrize(
    ("error", "raised"), [(sqlite3.OperationalError, sqlite3.OperationalError), (sqlite3.DatabaseError, Corrupt)]
)
def test_a_file_that_cannot_be_opened_is_closed_and_only_a_damaged_one_is_corrupt(path, monkeypatch, error, raised):
    database = Mock(execute=Mock(side_effect=error))
    monkeypatch.setattr(sqlite, "sqlite3", SimpleNamespace(**vars(sqlite3) | {"connect": Mock(return_value=database)}))
    with pytest.raises(raised):
        sqlite.connect(path, durable=True)
    database.close.assert_called_once()


@pytest.mark.parametrize("code", [sqlite3.SQLITE_BUSY, sqlite3.SQLITE_BUSY_SNAPSHOT])
@story
async def test_guarantee_7_a_scrub_of_a_busy_file_is_reported_as_unfinished(log, monkeypatch, code):
    monkeypatch.setattr(sqlite, "restart_wal", Mock(side_effect=make_error(code)))
    assert await log.scrub() is False
    assert log._durable.execute("PRAGMA busy_timeout").fetchone() == (sqlite._LOCK_WAIT_MS,)


@story
async def test_guarantee_7_a_scrub_on_a_full_disk_raises(log, monkeypatch):
    monkeypatch.setattr(sqlite, "restart_wal", Mock(side_effect=make_error(sqlite3.SQLITE_FULL)))
    with pytest.raises(sqlite3.OperationalError):
        await log.scrub()


@story
async def test_a_checkpoint_moves_commits_into_the_file(log, path):
    size = path.stat().st_size
    await log.checkpoint()
    assert path.stat().st_size > size


def test_an_empty_write_ahead_log_needs_no_restart(path):
    with closing(sqlite.connect(path, durable=False)) as database:
        assert sqlite.truncate_wal(database)
        assert restart_wal(path, database, database, "SELECT 1") is True


def test_the_write_ahead_log_keeps_its_space_again_after_a_forced_restart(path):
    """Commits that extend the file are slower to flush than those that overwrite it."""
    wal = path.with_name(f"{path.name}-wal")
    with closing(sqlite.connect(path, durable=False)) as database, closing(sqlite3.connect(path)) as locking:
        database.execute("CREATE TABLE filler (value)")
        assert restart_wal(path, database, locking, "INSERT INTO filler VALUES (1)")
        database.execute("INSERT INTO filler VALUES (zeroblob(100000))")
        size = wal.stat().st_size

        database.execute("PRAGMA wal_checkpoint(FULL)").fetchall()
        database.execute("INSERT INTO filler VALUES (2)")

        assert wal.stat().st_size == size


def test_a_forked_child_closes_the_descriptors_that_hold_the_locks(path):
    """Otherwise the locks would outlive the parent."""
    path.touch()
    registry = sqlite_locks._Registry()
    inherited = registry.databases[0, 0] = sqlite_locks._OpenDatabase(descriptors=[os.open(path, os.O_RDONLY)])
    mutex = registry.mutex

    registry.reset_after_fork()

    assert not inherited.descriptors
    assert not registry.databases
    assert registry.mutex is not mutex  # Another thread of the parent may have held it.

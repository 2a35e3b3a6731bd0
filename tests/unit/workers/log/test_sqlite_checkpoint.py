"""A background thread checkpoints SQLite's write-ahead log into the database file."""

from __future__ import annotations

import logging
import sqlite3
import subprocess
import sys
import threading
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from mnemolog.domain.values.records import START, OutcomeRecord, Transaction
from mnemolog.workers.log.sqlite import checkpoint as sqlite_checkpoint
from mnemolog.workers.log.sqlite import log as sqlite
from mnemolog.workers.log.sqlite.checkpoint import CheckpointThread, can_checkpoint_concurrently, open_on, restart_wal
from mnemolog.workers.log.sqlite.log import connect
from tests.support.system.sequencers import story
from tests.support.waiting import until

THRESHOLD = sqlite_checkpoint._EVERY
WRITES = 400


@pytest.fixture
def path(tmp_path: Path) -> Path:
    """Return the database's path."""
    return tmp_path / "mnemolog.db"


@pytest.fixture
def database(path: Path) -> Iterator[sqlite3.Connection]:
    with closing(connect(path, durable=True)) as opened:
        opened.execute("CREATE TABLE said (text TEXT)")
        yield opened


def is_checkpointed(path: Path, text: str) -> bool:
    """Return whether the file itself, without its write-ahead log, contains a text.

    Another process reads it, because closing it in this one would drop SQLite's locks.
    """
    return subprocess.run(["grep", "-q", text, str(path)], check=False).returncode == 0  # noqa: S607 -- ours


@pytest.mark.parametrize("beside", [True, False], ids=["any SQLite", "one with the bug"])
def test_the_thread_checkpoints_once_enough_was_committed(
    path: Path, database: sqlite3.Connection, *, beside: bool
) -> None:
    """A checkpoint runs each time that the threshold is reached, and never earlier."""
    checkpointer = CheckpointThread(lambda: connect(path, durable=False), path, beside=beside)
    checkpointer.start()
    try:
        for text in ("first", "second"):
            database.execute("INSERT INTO said VALUES (?)", (text,))
            checkpointer.record_commit(THRESHOLD - 1)
            assert not is_checkpointed(path, text)
            checkpointer.record_commit(1)
            until(lambda text=text: is_checkpointed(path, text))  # type: ignore[misc]
    finally:
        checkpointer.stop()


@pytest.mark.parametrize(
    ("version", "safe"),
    [
        *((affected, False) for affected in ("3.40.1", "3.44.5", "3.45.1", "3.50.4", "3.51.2")),
        *((mended, True) for mended in ("3.44.6", "3.50.7", "3.51.3", "3.53.0", "4.0.0")),
    ],
)
def test_only_sqlite_versions_without_the_wal_reset_bug_checkpoint_concurrently(version: str, *, safe: bool) -> None:
    """The version numbers are from https://sqlite.org/wal.html#walresetbug."""
    assert can_checkpoint_concurrently(tuple(map(int, version.split(".")))) is safe


def test_an_affected_sqlite_never_checkpoints_during_a_write(path: Path, database: sqlite3.Connection) -> None:
    """The WAL-reset bug needs a commit that coincides with a checkpoint, so the checkpoint waits for the writer."""
    asked = threading.Event()

    class Asking(sqlite3.Connection):
        def execute(self, sql: str, *_: object) -> sqlite3.Cursor:
            asked.set()
            return super().execute(sql)

    def opened() -> sqlite3.Connection:
        return sqlite3.connect(path, factory=Asking, check_same_thread=False, isolation_level=None, timeout=60)

    checkpointer = CheckpointThread(opened, path, beside=False)
    checkpointer.start()
    try:
        database.execute("INSERT INTO said VALUES ('first')")
        with closing(connect(path, durable=False)) as writer:
            writer.execute("BEGIN IMMEDIATE")
            checkpointer.record_commit(THRESHOLD)
            assert asked.wait(60)
            assert not is_checkpointed(path, "first")
            writer.execute("COMMIT")
        until(lambda: is_checkpointed(path, "first"))
    finally:
        checkpointer.stop()


def test_a_file_stays_intact_with_two_writers_and_a_checkpoint_thread(
    path: Path, database: sqlite3.Connection, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Checkpointing after every commit maximizes the chance of hitting the WAL-reset bug."""
    monkeypatch.setattr(sqlite_checkpoint, "_EVERY", 1)
    checkpointer = CheckpointThread(lambda: connect(path, durable=False), path)

    def write(writer: sqlite3.Connection) -> None:
        for number in range(WRITES):
            writer.execute("INSERT INTO said VALUES (?)", (f"{number} " * 1_000,))
            checkpointer.record_commit(1)

    checkpointer.start()
    try:
        with closing(connect(path, durable=False)) as other:
            beside = threading.Thread(target=write, args=[other])
            beside.start()
            write(database)
            beside.join()
    finally:
        checkpointer.stop()
    assert checkpointer.damage is None
    assert database.execute("PRAGMA integrity_check").fetchall() == [("ok",)]
    assert database.execute("SELECT count(*) FROM said").fetchone() == (2 * WRITES,)


def test_commits_checkpoint_automatically_only_where_that_is_safe(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """An automatic checkpoint runs without the write lock, so it needs a fixed SQLite or a single connection."""
    for safe, alone, is_automatic in ((True, False, True), (False, False, False), (False, True, True)):
        monkeypatch.setattr(sqlite, "can_checkpoint_concurrently", lambda safe=safe: safe)
        with closing(connect(path, durable=False, alone=alone)) as opened:
            assert (opened.execute("PRAGMA wal_autocheckpoint").fetchone()[0] > 0) is is_automatic


def test_corruption_ends_the_checkpoint_thread_with_its_error(path: Path, database: sqlite3.Connection) -> None:
    """The thread keeps SQLite's error, so that the process can exit with it."""
    database.execute("INSERT INTO said VALUES ('late')")
    damage = sqlite3.DatabaseError("database disk image is malformed")

    class Damaged(sqlite3.Connection):
        def execute(self, sql: str, *_: object) -> sqlite3.Cursor:
            if "checkpoint" in sql:
                raise damage
            return super().execute(sql)

    checkpointer = CheckpointThread(lambda: sqlite3.connect(path, factory=Damaged, check_same_thread=False), path)
    checkpointer.start()
    checkpointer.record_commit(THRESHOLD)
    until(lambda: checkpointer.damage is damage)
    checkpointer.stop()


def test_stopping_the_thread_does_not_checkpoint(path: Path, database: sqlite3.Connection) -> None:
    """Stopping a thread that was never started is harmless, too."""
    checkpointer = CheckpointThread(lambda: connect(path, durable=False), path)
    checkpointer.stop()
    checkpointer = CheckpointThread(lambda: connect(path, durable=False), path)
    checkpointer.start()
    database.execute("INSERT INTO said VALUES ('few')")
    checkpointer.record_commit(1)
    checkpointer.stop()
    assert not is_checkpointed(path, "few")


def test_a_checkpoint_preserves_the_processs_file_locks(path: Path, database: sqlite3.Connection) -> None:
    """Without the locks, another process would assume it holds the last connection and delete the write-ahead log."""
    checkpointer = CheckpointThread(lambda: connect(path, durable=False), path)
    checkpointer.start()
    try:
        database.execute("INSERT INTO said VALUES ('kept')")
        checkpointer.record_commit(THRESHOLD)
        until(lambda: is_checkpointed(path, "kept"))
    finally:
        checkpointer.stop()
    visit = (
        "import sqlite3, sys; d = sqlite3.connect(sys.argv[1]); d.execute('PRAGMA user_version').fetchone(); d.close()"
    )
    subprocess.run([sys.executable, "-c", visit, str(path)], check=True)
    assert path.with_name(path.name + "-wal").exists()


def test_the_sync_uses_sqlites_own_file_descriptor(path: Path, database: sqlite3.Connection) -> None:
    """Closing a second descriptor of the file would release this process's POSIX locks."""
    assert list(open_on(path))
    other = path.with_name("other")
    other.touch()
    assert not list(open_on(other))


def test_a_failed_checkpoint_is_logged_and_the_thread_continues(
    path: Path, database: sqlite3.Connection, caplog: pytest.LogCaptureFixture
) -> None:
    failing = [True]

    def interrupted() -> sqlite3.Connection:
        opened = connect(path, durable=False)
        opened.set_progress_handler(lambda: failing[0], 1)  # a true result makes SQLite abort the statement
        return opened

    caplog.set_level(logging.WARNING)
    checkpointer = CheckpointThread(interrupted, path)
    checkpointer.start()
    try:
        database.execute("INSERT INTO said VALUES ('late')")
        checkpointer.record_commit(THRESHOLD)
        until(lambda: "cannot be checkpointed" in caplog.text)
        assert not is_checkpointed(path, "late")
        failing[0] = False
        checkpointer.record_commit(THRESHOLD)
        until(lambda: is_checkpointed(path, "late"))
    finally:
        checkpointer.stop()


@pytest.mark.parametrize(("pages", "is_long"), [(1, True), (10_000, False)])
@story
async def test_on_an_affected_sqlite_the_log_checkpoints_only_a_long_write_ahead_log(path, monkeypatch, pages, is_long):
    """Automatic checkpoints are off, so the write-ahead log would grow without limit where no thread runs."""
    monkeypatch.setattr(sqlite, "can_checkpoint_concurrently", lambda: False)
    monkeypatch.setattr(sqlite, "_CHECKPOINT_AT_PAGES", pages)
    outcomes = tuple(OutcomeRecord(f"latest-{number}", b"{}") for number in range(sqlite._CHECK_EVERY_ROWS))

    log = sqlite.SqliteLog(path, lambda: 0)
    await log.take(0)
    await log.commit(0, Transaction(START, "c", control=False, outcomes=outcomes))
    assert is_checkpointed(path, "latest-") is is_long
    await log.close()


@pytest.mark.parametrize("is_behind", [True, False], ids=["reader of old data", "reader of the newest data"])
def test_guarantee_7_the_write_ahead_log_restarts_only_once_its_readers_have_left(path, database, is_behind):
    """A reader of the newest data lets the checkpoint succeed, but still prevents the restart."""
    database.execute("INSERT INTO said VALUES ('secret')")
    if not is_behind:
        database.execute("UPDATE said SET text = 'erased'")

    with closing(connect(path, durable=False)) as reader, closing(connect(path, durable=False)) as locking:
        reader.execute("BEGIN")
        reader.execute("SELECT * FROM said").fetchall()
        if is_behind:
            database.execute("UPDATE said SET text = 'erased'")

        commit, changes = "INSERT INTO said VALUES ('restart')", database.total_changes
        assert not restart_wal(path, database, locking, commit)
        assert database.total_changes - changes == (0 if is_behind else 1), "a futile commit only lengthens the log"
        reader.execute("COMMIT")

        assert restart_wal(path, database, locking, commit)
        assert b"secret" not in path.with_name(f"{path.name}-wal").read_bytes()

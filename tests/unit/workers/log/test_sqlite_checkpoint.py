"""The write-ahead log is folded in beside the commits: what they have written comes into the file by itself."""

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

from mnemolog.workers.log import sqlite, sqlite_checkpoint
from mnemolog.workers.log.sqlite import connect
from mnemolog.workers.log.sqlite_checkpoint import CheckpointThread, can_checkpoint_concurrently, open_on
from tests.support.waiting import until

ENOUGH = sqlite_checkpoint._EVERY
WRITES = 400


@pytest.fixture
def path(tmp_path: Path) -> Path:
    """Return where the database is."""
    return tmp_path / "mnemolog.db"


@pytest.fixture
def database(path: Path) -> Iterator[sqlite3.Connection]:
    """Open it, with a table."""
    with closing(connect(path, durable=True)) as opened:
        opened.execute("CREATE TABLE said (text TEXT)")
        yield opened


def holds(path: Path, text: str) -> bool:
    """Tell whether the file itself, without its write-ahead log, holds a text.

    Another process reads it: to open and close it in this one would drop the locks that SQLite has on it.
    """
    return subprocess.run(["grep", "-q", text, str(path)], check=False).returncode == 0  # noqa: S607 -- ours


@pytest.mark.parametrize("beside", [True, False], ids=["any SQLite", "one with the bug"])
def test_the_thread_checkpoints_once_enough_was_committed(
    path: Path, database: sqlite3.Connection, *, beside: bool
) -> None:
    """Each time that enough has been committed; never before."""
    folding = CheckpointThread(lambda: connect(path, durable=False), path, beside=beside)
    folding.start()
    try:
        for text in ("first", "second"):
            database.execute("INSERT INTO said VALUES (?)", (text,))
            folding.record_commit(ENOUGH - 1)
            assert not holds(path, text)
            folding.record_commit(1)
            until(lambda text=text: holds(path, text))  # type: ignore[misc]
    finally:
        folding.stop()


@pytest.mark.parametrize(
    ("version", "safe"),
    [
        *((affected, False) for affected in ("3.40.1", "3.44.5", "3.45.1", "3.50.4", "3.51.2")),
        *((mended, True) for mended in ("3.44.6", "3.50.7", "3.51.3", "3.53.0", "4.0.0")),
    ],
)
def test_only_sqlite_versions_without_the_wal_reset_bug_checkpoint_concurrently(version: str, *, safe: bool) -> None:
    """As https://sqlite.org/wal.html#walresetbug names them."""
    assert can_checkpoint_concurrently(tuple(map(int, version.split(".")))) is safe


def test_an_affected_sqlite_never_checkpoints_during_a_write(path: Path, database: sqlite3.Connection) -> None:
    """The log must not begin anew while a checkpoint begins: checkpoint and writer wait for each other."""
    asked = threading.Event()

    class Asking(sqlite3.Connection):
        def execute(self, sql: str, *_: object) -> sqlite3.Cursor:
            asked.set()
            return super().execute(sql)

    def opened() -> sqlite3.Connection:
        return sqlite3.connect(path, factory=Asking, check_same_thread=False, isolation_level=None, timeout=60)

    folding = CheckpointThread(opened, path, beside=False)
    folding.start()
    try:
        database.execute("INSERT INTO said VALUES ('first')")
        with closing(connect(path, durable=False)) as writer:
            writer.execute("BEGIN IMMEDIATE")
            folding.record_commit(ENOUGH)
            assert asked.wait(60)
            assert not holds(path, "first")
            writer.execute("COMMIT")
        until(lambda: holds(path, "first"))
    finally:
        folding.stop()


def test_a_file_stays_intact_with_two_writers_and_a_checkpoint_thread(
    path: Path, database: sqlite3.Connection, monkeypatch: pytest.MonkeyPatch
) -> None:
    """As often as it can, in the way that this SQLite allows: after each checkpoint, a commit may restart the log."""
    monkeypatch.setattr(sqlite_checkpoint, "_EVERY", 1)
    folding = CheckpointThread(lambda: connect(path, durable=False), path)

    def write(writer: sqlite3.Connection) -> None:
        for number in range(WRITES):
            writer.execute("INSERT INTO said VALUES (?)", (f"{number} " * 1_000,))
            folding.record_commit(1)

    folding.start()
    try:
        with closing(connect(path, durable=False)) as other:
            beside = threading.Thread(target=write, args=[other])
            beside.start()
            write(database)
            beside.join()
    finally:
        folding.stop()
    assert folding.damage is None
    assert database.execute("PRAGMA integrity_check").fetchall() == [("ok",)]
    assert database.execute("SELECT count(*) FROM said").fetchone() == (2 * WRITES,)


def test_commits_checkpoint_automatically_only_where_that_is_safe(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A checkpoint of a commit has let go of the writer's lock; a connection that is alone on its file needs none."""
    for safe, alone, folds in ((True, False, True), (False, False, False), (False, True, True)):
        monkeypatch.setattr(sqlite, "can_checkpoint_concurrently", lambda safe=safe: safe)
        with closing(connect(path, durable=False, alone=alone)) as opened:
            assert (opened.execute("PRAGMA wal_autocheckpoint").fetchone()[0] > 0) is folds


def test_corruption_ends_the_checkpoint_thread_with_its_error(path: Path, database: sqlite3.Connection) -> None:
    """The thread ends with what SQLite said, for its process to end with."""
    database.execute("INSERT INTO said VALUES ('late')")
    damage = sqlite3.DatabaseError("database disk image is malformed")

    class Damaged(sqlite3.Connection):
        def execute(self, sql: str, *_: object) -> sqlite3.Cursor:
            if "checkpoint" in sql:
                raise damage
            return super().execute(sql)

    folding = CheckpointThread(lambda: sqlite3.connect(path, factory=Damaged, check_same_thread=False), path)
    folding.start()
    folding.record_commit(ENOUGH)
    until(lambda: folding.damage is damage)
    folding.stop()


def test_stopping_the_thread_does_not_checkpoint(path: Path, database: sqlite3.Connection) -> None:
    """One that is stopped has nothing more to do, and one that was never started can be stopped."""
    folding = CheckpointThread(lambda: connect(path, durable=False), path)
    folding.stop()
    folding = CheckpointThread(lambda: connect(path, durable=False), path)
    folding.start()
    database.execute("INSERT INTO said VALUES ('few')")
    folding.record_commit(1)
    folding.stop()
    assert not holds(path, "few")


def test_a_checkpoint_keeps_the_locks_of_this_process(path: Path, database: sqlite3.Connection) -> None:
    """Another process that closes the database must not take itself for the last one, and remove the log."""
    folding = CheckpointThread(lambda: connect(path, durable=False), path)
    folding.start()
    try:
        database.execute("INSERT INTO said VALUES ('kept')")
        folding.record_commit(ENOUGH)
        until(lambda: holds(path, "kept"))
    finally:
        folding.stop()
    visit = (
        "import sqlite3, sys; d = sqlite3.connect(sys.argv[1]); d.execute('PRAGMA user_version').fetchone(); d.close()"
    )
    subprocess.run([sys.executable, "-c", visit, str(path)], check=True)
    assert path.with_name(path.name + "-wal").exists()


def test_the_sync_uses_sqlites_own_file_descriptor(path: Path, database: sqlite3.Connection) -> None:
    """None is opened for it."""
    assert list(open_on(path))
    other = path.with_name("other")
    other.touch()
    assert not list(open_on(other))


def test_a_failed_checkpoint_is_logged_and_the_thread_continues(
    path: Path, database: sqlite3.Connection, caplog: pytest.LogCaptureFixture
) -> None:
    """The next commits wake it again."""
    failing = [True]

    def interrupted() -> sqlite3.Connection:
        opened = connect(path, durable=False)
        opened.set_progress_handler(lambda: failing[0], 1)  # SQLite ends any statement with an error where it says so
        return opened

    caplog.set_level(logging.WARNING)
    folding = CheckpointThread(interrupted, path)
    folding.start()
    try:
        database.execute("INSERT INTO said VALUES ('late')")
        folding.record_commit(ENOUGH)
        until(lambda: "cannot be checkpointed" in caplog.text)
        assert not holds(path, "late")
        failing[0] = False
        folding.record_commit(ENOUGH)
        until(lambda: holds(path, "late"))
    finally:
        folding.stop()

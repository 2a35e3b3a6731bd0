"""Checkpoint SQLite's write-ahead log in a background thread, so that commits do not have to.

SQLite checkpoints within the commit that makes the log long enough. That commit then waits until pages all over the
file are written and flushed. This thread does the same work in small steps:

1. A passive checkpoint writes the pages and blocks nobody. Commits made meanwhile are left for the next one.
2. The thread also flushes the file. SQLite only does so after a complete checkpoint, which never happens under load, so
   one commit would eventually have to flush everything.
3. Most versions of SQLite before 3.51.3 may lose pages if a commit restarts the log while a checkpoint begins
   (https://sqlite.org/wal.html#walresetbug). With those, every checkpoint holds the write lock, and commits wait for
   it.
"""

from __future__ import annotations

import logging
import os
import sqlite3
import threading
from collections.abc import Callable, Iterator
from pathlib import Path

_log = logging.getLogger(__name__)
_EVERY = 120
"""The number of rows between checkpoints (a few hundred pages). Larger steps would make concurrent commits wait."""
_ERASED_ROW_WEIGHT = 10
"""Erased rows are weighted more heavily, because they are scattered across pages while new rows share them."""
_DESCRIPTORS = Path("/dev/fd")
_SALT = slice(16, 24)
"""The position of the salts in the write-ahead log's header. They change whenever the log restarts."""


def can_checkpoint_concurrently(version: tuple[int, ...] = sqlite3.sqlite_version_info) -> bool:
    """Return whether this version of SQLite can checkpoint safely while others commit."""
    return version >= (3, 51, 3) or (3, 50, 7) <= version < (3, 51) or (3, 44, 6) <= version < (3, 45)


def checkpoint_wal(database: sqlite3.Connection, locking: sqlite3.Connection) -> bool:
    """Checkpoint the write-ahead log while holding the write lock and return whether all its pages were copied.

    `locking` is another connection to the same file: one connection cannot hold the write lock and checkpoint.
    """
    locking.execute("BEGIN IMMEDIATE")
    try:
        (busy, wal_pages, copied_pages) = database.execute("PRAGMA wal_checkpoint(PASSIVE)").fetchone()
    finally:
        locking.execute("ROLLBACK")
    return not busy and wal_pages == copied_pages


def restart_wal(path: Path, database: sqlite3.Connection, locking: sqlite3.Connection, commit: str) -> bool:
    """Checkpoint and restart the write-ahead log, which removes its old content. Return False if a reader blocks it.

    `commit` must be a statement that actually changes data, since the first commit after a full checkpoint restarts and
    truncates the log.

    We avoid `wal_checkpoint(TRUNCATE)`, which proceeds without the write lock if it cannot acquire it quickly.
    """
    log = path.with_name(f"{path.name}-wal")
    old_salt = _read_salt(log)
    if not old_salt:
        return True
    if not checkpoint_wal(database, locking):
        return False

    database.execute("PRAGMA journal_size_limit=0")
    try:
        database.execute(commit)
    finally:
        database.execute("PRAGMA journal_size_limit=-1")
    return _read_salt(log) != old_salt


def _read_salt(log: Path) -> bytes:
    """Return the write-ahead log's salts, which change on every restart, or b"" if the log is empty.

    This is safe because SQLite holds no locks on that file.
    """
    try:
        with log.open("rb") as file:
            return file.read(_SALT.stop)[_SALT]
    except FileNotFoundError:
        return b""


class CheckpointThread:
    """A background thread that checkpoints the write-ahead log once enough rows have been committed."""

    def __init__(self, connect: Callable[[], sqlite3.Connection], path: Path, *, beside: bool | None = None) -> None:
        """Set up the thread. `connect` opens a connection to the file at `path`, which any thread may use.

        `beside` allows checkpoints to run concurrently with commits. It defaults to whether this SQLite version
        supports that.
        """
        self._connect = connect
        self._path = path
        self._beside = can_checkpoint_concurrently() if beside is None else beside
        self.damage: sqlite3.DatabaseError | None = None
        """Set if the file is damaged. In that case the thread has stopped, and the process must exit."""
        self._rows = 0
        self._due = threading.Event()
        self._stopping = False
        self._connections: list[sqlite3.Connection] = []
        self._thread = threading.Thread(target=self._run, name="mnemolog-folding")

    def start(self) -> None:
        """Start the thread. Connections are opened first, so that any error is raised to the caller."""
        if not self._beside:
            _log.debug(
                "SQLite %s cannot checkpoint during commits (https://sqlite.org/wal.html#walresetbug): commits"
                " occasionally wait a few milliseconds; SQLite 3.51.3 or newer avoids that",
                sqlite3.sqlite_version,
            )
        self._connections.extend(self._connect() for _ in range(2))
        self._thread.start()

    def record_commit(self, rows: int, erased: int = 0) -> None:
        """Report a commit that has written `rows` rows and erased `erased` others."""
        self._rows += rows + _ERASED_ROW_WEIGHT * erased
        if self._rows >= _EVERY:
            self._rows = 0
            self._due.set()

    def stop(self) -> None:
        """Finish the current checkpoint and end the thread."""
        self._stopping = True
        self._due.set()
        if self._thread.is_alive():
            self._thread.join()
        while self._connections:
            self._connections.pop().close()

    def _run(self) -> None:
        database, locking = self._connections
        try:
            while self._due.wait() and not self._stopping:
                self._due.clear()
                try:
                    self._checkpoint(database, locking)
                except (sqlite3.OperationalError, OSError) as error:
                    # The next commit will hit the same error and report it to its caller.
                    _log.warning(
                        "the write-ahead log cannot be checkpointed now: %s; if this persists, check the disk and its"
                        " free space",
                        error,
                    )
        except sqlite3.DatabaseError as error:
            self.damage = error

    def _checkpoint(self, database: sqlite3.Connection, locking: sqlite3.Connection) -> None:
        if not self._beside:
            checkpoint_wal(database, locking)
            return
        database.execute("PRAGMA wal_checkpoint(PASSIVE)").fetchall()
        for descriptor in open_on(self._path):  # Calling fsync on any descriptor flushes the whole file.
            os.fsync(descriptor)
            break


def open_on(path: Path) -> Iterator[int]:
    """Yield the descriptors that this process has open for a file, if the system can list them.

    The file must not be reopened, because closing it would release SQLite's locks in this process.
    """
    file_status = path.stat()
    for entry in _DESCRIPTORS.iterdir() if _DESCRIPTORS.exists() else ():
        try:
            descriptor_status = os.fstat(int(entry.name))
        except OSError:  # The descriptor was closed after it was listed.
            continue
        if os.path.samestat(descriptor_status, file_status):
            yield int(entry.name)

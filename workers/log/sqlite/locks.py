"""Stop other processes from removing SQLite's write-ahead log while this process is using it.

SQLite uses two POSIX locks to signal that a database is in use. A process loses them as soon as it closes any
descriptor for the file, for example after zipping its own folder. Another process would then assume it is alone, reset
the index (`-shm`) on startup, and delete the log (`-wal`) on exit.

We therefore take both locks again as open file description locks. These belong to their descriptor, and other processes
see them like SQLite's own. Windows needs none, because its locks always belong to their handle. The lock offsets are
part of the file format: https://sqlite.org/walformat.html.
"""

from __future__ import annotations

import os
import sqlite3
import struct
import sys
import threading
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

from mnemolog.workers.log.sqlite.checkpoint import open_on

_IN_USE_RANGES = {"": (0x4000_0002, 510), "-shm": (128, 1)}
"""The byte range (start, length) that every SQLite connection read-locks, keyed by file suffix."""


@dataclass(slots=True)
class _OpenDatabase:
    connections: int = 0
    locked: bool = False
    descriptors: list[int] = field(default_factory=list)


class _Registry:
    def __init__(self) -> None:
        self.databases: dict[tuple[int, int], _OpenDatabase] = {}
        self.mutex = threading.RLock()  # reentrant, because the garbage collector may close a connection at any time

    def reset_after_fork(self) -> None:
        """Close the inherited descriptors in a child process, or the locks would outlive the parent."""
        for database in self.databases.values():
            _close_descriptors(database)
        self.databases = {}
        self.mutex = threading.RLock()


_registry = _Registry()
if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_registry.reset_after_fork)


class GuardedConnection(sqlite3.Connection):
    """A connection that keeps other processes from removing the write-ahead log, from `guard` until `close`."""

    alone = False
    """Whether this is the only connection that writes to the file."""
    # The file's path, its device and inode, and its entry in the registry.
    _guarded: tuple[Path, tuple[int, int], _OpenDatabase] | None = None

    def guard(self, path: Path) -> None:
        """Acquire the file locks if needed. Call this after the first read, which creates the write-ahead log files."""
        # Locking errors can be ignored, because the process also detects a deleted write-ahead log.
        with _registry.mutex, suppress(OSError):
            status = path.stat()
            identity = (status.st_dev, status.st_ino)
            database = _registry.databases.setdefault(identity, _OpenDatabase())
            database.connections += 1
            self._guarded = (path, identity, database)
            if not database.locked:
                _lock(path, database)

    def close(self) -> None:
        """Close the connection. The last connection releases the locks first, so that SQLite can remove the log."""
        with _registry.mutex:
            guarded = self._guarded
            self._guarded = None
            if guarded is not None:
                path, identity, database = guarded
                database.connections -= 1
                if not database.connections and _registry.databases.get(identity) is database:
                    _unlock(database)
                    super().close()
                    if not _is_open_elsewhere(path, database):
                        _close_descriptors(database)
                        del _registry.databases[identity]
                    return

        super().close()

    def __del__(self) -> None:
        if self._guarded is not None:
            self.close()


def _lock(path: Path, database: _OpenDatabase) -> None:
    """Take both locks, where the system has open file description locks. Raises OSError."""
    database.locked = True
    if sys.platform == "win32":
        return
    import fcntl

    if hasattr(fcntl, "F_OFD_SETLK"):
        for suffix, (start, length) in _IN_USE_RANGES.items():
            database.descriptors.append(os.open(f"{path}{suffix}", os.O_RDONLY))
            _set_lock(database.descriptors[-1], fcntl.F_RDLCK, start, length)


def _unlock(database: _OpenDatabase) -> None:
    database.locked = False
    for descriptor in database.descriptors:
        import fcntl

        with suppress(OSError):
            _set_lock(descriptor, fcntl.F_UNLCK, 0, 0)  # A length of 0 covers the whole file.


def _set_lock(descriptor: int, kind: int, start: int, length: int) -> None:
    import fcntl

    # macOS and Linux order the fields of `struct flock` differently.
    if sys.platform == "darwin":
        request = struct.pack("qqihh", start, length, 0, kind, os.SEEK_SET)
    else:
        request = struct.pack("hhqqi0q", kind, os.SEEK_SET, start, length, 0)
    fcntl.fcntl(descriptor, fcntl.F_OFD_SETLK, request)


def _is_open_elsewhere(path: Path, database: _OpenDatabase) -> bool:
    """Return whether other code in this process has the database open.

    If so, closing our files would drop its locks.
    """
    try:
        return Path(f"{path}-shm").exists() and any(number not in database.descriptors for number in open_on(path))
    except OSError:
        return False


def _close_descriptors(database: _OpenDatabase) -> None:
    while database.descriptors:
        os.close(database.descriptors.pop())

"""The snapshots of a distributed sequencer: one file for each partition.

A snapshot can always be rebuilt from the facts, so a damaged file is removed instead of repaired.
"""

from __future__ import annotations

import logging
import re
import sqlite3
import time
from collections.abc import Collection
from pathlib import Path

from mnemolog.domain.values.errors import Corrupt, Unavailable
from mnemolog.workers.log.sqlite import connect, translate_errors

_log = logging.getLogger(__name__)
_UNUSED_SECONDS = 6 * 3_600


class SnapshotFolder:
    """The snapshot files of one deployment in a folder."""

    def __init__(self, path: Path, prefix: str) -> None:
        """`prefix` is that of the deployment's topics."""
        self._path = path
        self._prefix = prefix

    def open(self, partition: int) -> sqlite3.Connection:
        """Open or create the file of a partition. Raises Unavailable."""
        try:
            self._path.mkdir(parents=True, exist_ok=True)
        except OSError as error:
            message = f"the data folder {self._path} cannot be written: {error.strerror}; choose another with --data"
            raise Unavailable(message) from error
        return open_snapshot(self._path / f"{self._prefix}{partition}.db")

    def list_sizes(self) -> dict[int, int]:
        """Return the bytes of each partition's file; nothing if the folder cannot be read."""
        try:
            return {partition: file.stat().st_size for partition, file in self._list_files().items()}
        except OSError:
            return {}

    def remove_unused(self, used: Collection[int]) -> None:
        """Delete files that have not been in use for hours: no erasure reaches the digests in them."""
        try:
            for partition, file in self._list_files().items():
                if partition in used:
                    file.touch()
                elif time.time() - file.stat().st_mtime > _UNUSED_SECONDS:
                    _remove(file)
        except OSError as error:
            _log.warning("unused snapshots cannot be deleted: %s", error)

    def _list_files(self) -> dict[int, Path]:
        name = re.compile(re.escape(self._prefix) + r"([0-9]+)\.db")
        return {int(match[1]): file for file in self._path.glob("*.db") if (match := name.fullmatch(file.name))}


def open_snapshot(file: Path) -> sqlite3.Connection:
    """Open or create the snapshot file of a partition. A damaged one is deleted. Raises Unavailable."""
    with translate_errors(f"the snapshot {file}"):
        damage = _find_damage(file)
        if damage:
            _log.warning("the snapshot %s is deleted, and all facts are replayed: %s", file, damage)
            _remove(file)
        return connect(file, durable=False, alone=True)


def _remove(file: Path) -> None:
    for suffix in ("-wal", "-shm", ""):
        file.with_name(file.name + suffix).unlink(missing_ok=True)


def _find_damage(file: Path) -> str:
    """Return what is wrong with a file, "" if it is intact or does not exist."""
    try:
        database = connect(file, durable=False)
    except Corrupt as error:
        return str(error)
    try:
        (verdict,) = database.execute("PRAGMA quick_check(1)").fetchone()
    except sqlite3.OperationalError:
        raise
    except sqlite3.DatabaseError as error:
        return str(error)
    finally:
        database.close()
    return "" if verdict == "ok" else str(verdict)

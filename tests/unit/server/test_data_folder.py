"""A data folder has one sequencing process and a private, stable key, and its errors say what to do."""

from __future__ import annotations

import asyncio
import os
import re
import shutil
import sqlite3
import stat
import subprocess
import sys
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from mnemolog.domain.values.errors import Corrupt, Unavailable
from mnemolog.domain.values.records import CommandRecord
from mnemolog.files import WINDOWS
from mnemolog.server.data_folder import FolderFiles, SequencingLock

pytestmark = pytest.mark.unit

_HOLD = """
import os, sys
descriptor = os.open(sys.argv[1], os.O_RDWR | os.O_CREAT)
if sys.platform == "win32":
    import msvcrt
    msvcrt.locking(descriptor, msvcrt.LK_NBLCK, 1)
else:
    import fcntl
    fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
print("held", flush=True)
sys.stdin.read()
"""


def other_process(folder: FolderFiles) -> subprocess.Popen[str]:
    """Start a process that holds the folder's lock until its input ends, or exits if it cannot get the lock."""
    command = [sys.executable, "-c", _HOLD, str(folder.path / "sequencing.lock")]
    pipe = subprocess.PIPE
    return subprocess.Popen(command, stdin=pipe, stdout=pipe, stderr=subprocess.DEVNULL, text=True)


def test_only_one_process_can_hold_the_folder_lock(tmp_path: Path) -> None:
    folder = FolderFiles(tmp_path)
    first, second = SequencingLock(folder), SequencingLock(folder)
    assert first.acquire()
    assert not second.acquire()
    second.release()
    assert not second.acquire()
    first.release()
    assert second.acquire()
    second.release()


def test_another_process_cannot_take_a_held_lock(tmp_path: Path) -> None:
    folder = FolderFiles(tmp_path)
    with SequencingLock(folder), other_process(folder) as process:
        assert process.communicate()[0] == ""
    assert process.returncode == 1


def test_the_lock_is_released_when_its_process_dies(tmp_path: Path) -> None:
    """A stale lock file must not keep a server from starting."""
    folder = FolderFiles(tmp_path)
    with other_process(folder) as process:
        assert process.stdout is not None
        assert process.stdout.readline() == "held\n"
        assert not SequencingLock(folder).acquire()
        process.kill()
    assert (tmp_path / "sequencing.lock").exists()
    lock = SequencingLock(folder)
    assert lock.acquire()
    lock.release()


def test_a_second_server_gets_an_error_that_names_the_folder(tmp_path: Path) -> None:
    folder = FolderFiles(tmp_path)
    with SequencingLock(folder):
        with (
            pytest.raises(Unavailable, match=f"is running on the data folder {re.escape(str(tmp_path))};.*--data"),
            SequencingLock(folder),
        ):
            pytest.fail("two servers on one folder")
        assert not SequencingLock(folder).acquire()
    with SequencingLock(folder):
        pass


def test_the_token_key_is_private_and_stable(tmp_path: Path) -> None:
    before = os.umask(0)
    try:
        key = FolderFiles(tmp_path / "a").token_key()
    finally:
        os.umask(before)
    path = tmp_path / "a" / "token.key"
    assert WINDOWS or stat.S_IMODE(path.stat().st_mode) == 0o600
    assert len(key) == 32
    assert FolderFiles(tmp_path / "a").token_key() == key == path.read_bytes()
    assert FolderFiles(tmp_path / "b").token_key() != key
    assert {entry.name for entry in (tmp_path / "a").iterdir()} == {".gitignore", "token.key"}


def test_an_interrupted_key_creation_leaves_no_partial_key(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:

    def dies(count: int) -> bytes:
        raise KeyboardInterrupt

    with monkeypatch.context() as patch:
        patch.setattr("mnemolog.server.data_folder.secrets.token_bytes", dies)
        with pytest.raises(KeyboardInterrupt):
            FolderFiles(tmp_path).token_key()
    assert not (tmp_path / "token.key").exists()
    assert len(FolderFiles(tmp_path).token_key()) == 32


def test_a_missing_folder_is_created_with_its_parents(tmp_path: Path) -> None:
    deep = tmp_path / "a" / "b"
    assert FolderFiles(deep).database == deep / "mnemolog.db"
    assert FolderFiles(deep).path.is_dir()


def test_the_error_names_a_folder_that_cannot_be_created(tmp_path: Path) -> None:
    file = tmp_path / "file"
    file.write_text("no folder")
    for path in (file, file / "below"):
        with pytest.raises(Unavailable, match=f"the data folder {re.escape(str(path))} cannot be created.*--data"):
            FolderFiles(path)


def test_a_concurrent_write_is_not_mistaken_for_a_truncated_file(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A commit made during the size check is in the write-ahead log, but not yet in the database file."""
    folder = FolderFiles(tmp_path)
    server = folder.log()
    with closing(folder.connection()) as database:
        database.execute("PRAGMA wal_checkpoint(TRUNCATE)").fetchone()
    assert not (tmp_path / "mnemolog.db-wal").stat().st_size

    def beside(*args: Any, **named: Any) -> sqlite3.Connection:
        asyncio.run(server.append(0, [CommandRecord("1", {}, b"long" * 5_000)]))
        return named.pop("factory", sqlite3.Connection)(*args, **named)

    monkeypatch.setattr("mnemolog.server.data_folder.sqlite3.connect", beside)
    asyncio.run(folder.log().close())
    asyncio.run(server.close())


def test_the_error_names_a_folder_that_cannot_be_written(tmp_path: Path) -> None:
    folder = FolderFiles(tmp_path / "data")
    shutil.rmtree(folder.path)  # root ignores file permissions
    for write in (SequencingLock(folder).acquire, folder.token_key):
        with pytest.raises(
            Unavailable, match=rf"the data folder {re.escape(str(folder.path))} cannot be written .*check its owner"
        ):
            write()


def test_the_error_names_an_invalid_database_file(tmp_path: Path) -> None:
    (tmp_path / "a" / "mnemolog.db").mkdir(parents=True)
    with pytest.raises(Unavailable, match=r"the data folder .* cannot be written"):
        FolderFiles(tmp_path / "a").log()
    folder = FolderFiles(tmp_path / "b")
    folder.database.write_bytes(b"these are no pages of SQLite" * 99)
    with pytest.raises(Corrupt, match=r"mnemolog\.db cannot be read as a mnemolog database"):
        folder.log()

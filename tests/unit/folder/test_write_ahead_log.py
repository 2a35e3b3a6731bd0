"""Acknowledged writes survive when a process opens the folder's files, or someone deletes the write-ahead log."""

from __future__ import annotations

import gc
import os
import sqlite3
import subprocess
import sys
import threading
from contextlib import closing
from pathlib import Path

import pytest

from mnemolog import Memory
from mnemolog.server.data_folder import FolderFiles

pytestmark = pytest.mark.unit
posix = pytest.mark.skipif(sys.platform == "win32", reason="Windows keeps SQLite's locks, and deletes no open file")

_READER = "import sqlite3, sys; d = sqlite3.connect(sys.argv[1]); d.execute('SELECT * FROM sqlite_master'); d.close()"
_CRASHING_WRITER = """
import os, subprocess, sys
from pathlib import Path
from mnemolog import Memory

memory = Memory(sys.argv[1])
memory.add("before", user="ann")
for file in Path(sys.argv[1]).glob("mnemolog.db*"):
    file.read_bytes()
subprocess.run([sys.executable, "-c", sys.argv[2], sys.argv[1] + "/mnemolog.db"], check=True)
memory.add("after", user="ann")
assert len(memory.list(user="ann")) == 2
os._exit(0)
"""
_FORKING_WRITER = """
import os, sys
from pathlib import Path
from mnemolog.workers.log.sqlite.log import connect

database = connect(Path(sys.argv[1]), durable=False)
database.execute("CREATE TABLE notes (text)")
if not os.fork():
    print("forked", flush=True)
    sys.stdin.read()
os._exit(0)
"""


@pytest.fixture(autouse=True)
def _hashing_model(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("MNEMOLOG_MODEL", "hashing")


def read_in_other_process(folder: Path) -> None:
    """Open and close the database with nothing but SQLite."""
    subprocess.run([sys.executable, "-c", _READER, str(folder / "mnemolog.db")], check=True)


def list_texts(folder: Path) -> set[str]:
    with Memory(folder) as memory:
        return {entry.text for entry in memory.list(user="ann")}


def read_at_one_moment(folder: Path) -> dict[str, bytes]:
    """Return the database files as a crash would leave them, even if a checkpoint runs while they are read."""
    earlier = None
    while (files := {file.name: file.read_bytes() for file in folder.glob("mnemolog.db*")}) != earlier:
        earlier = files
    return files


@posix
def test_writes_survive_a_crash_after_the_program_has_read_its_own_files(tmp_path: Path) -> None:
    """Reading the files drops SQLite's locks, so another reader could delete the write-ahead log when it closes."""
    subprocess.run([sys.executable, "-c", _CRASHING_WRITER, str(tmp_path), _READER], check=True)
    assert list_texts(tmp_path) == {"before", "after"}


@posix
def test_another_process_does_not_truncate_the_wal_index_while_it_is_in_use(tmp_path: Path) -> None:
    """A process that believes it is alone truncates `-shm`, which this process has memory-mapped."""
    if not hasattr(pytest.importorskip("fcntl"), "F_OFD_SETLK"):
        pytest.skip("this Python has no locks that outlast the closing of another descriptor")
    index = tmp_path / "mnemolog.db-shm"
    with closing(FolderFiles(tmp_path).connection()) as database:
        database.execute("CREATE TABLE notes (text)")
        os.truncate(index, 10 * index.stat().st_size)
        size = len(index.read_bytes())
        read_in_other_process(tmp_path)
        assert index.stat().st_size == size


@posix
def test_closing_the_last_connection_removes_the_write_ahead_log(tmp_path: Path) -> None:
    """A closed folder has its data in one file, and the process keeps no descriptor of it."""
    folder = FolderFiles(tmp_path)
    descriptors = len(list(Path("/dev/fd").iterdir()))
    first = folder.connection()
    first.execute("CREATE TABLE notes (text)")
    second = folder.connection()
    first.close()
    assert folder.write_ahead_log.exists()
    del second  # an unreferenced connection counts as closed
    gc.collect()
    assert [file.name for file in tmp_path.glob("mnemolog*")] == ["mnemolog.db"]
    assert len(list(Path("/dev/fd").iterdir())) <= descriptors


@posix
def test_a_forked_child_does_not_keep_the_locks_of_its_dead_parent(tmp_path: Path) -> None:
    """Otherwise no other process could remove the write-ahead log for as long as the child lives."""
    program = [sys.executable, "-c", _FORKING_WRITER, str(tmp_path / "mnemolog.db")]
    with subprocess.Popen(program, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as parent:
        assert parent.stdout.readline() == b"forked\n"
        assert parent.wait() == 0
        read_in_other_process(tmp_path)
        assert not FolderFiles(tmp_path).write_ahead_log.exists()


def test_an_applications_own_sqlite_connection_keeps_its_locks(tmp_path: Path) -> None:
    """Closing our own lock descriptors would also drop the locks of the application's connection."""
    folder = FolderFiles(tmp_path)
    with closing(sqlite3.connect(folder.database)) as own:
        with closing(folder.connection()) as database:
            database.execute("CREATE TABLE notes (text)")
            own.execute("SELECT * FROM notes").fetchall()
        read_in_other_process(tmp_path)
        assert folder.write_ahead_log.exists()


@posix
@pytest.mark.parametrize("suffixes", [["-wal"], ["-shm"], ["-wal", "-shm"]])
def test_writes_are_preserved_when_the_write_ahead_log_is_deleted(tmp_path: Path, suffixes: list[str]) -> None:
    """The process stops writing to the deleted file, so a copy of the folder contains every acknowledged write."""
    folder = tmp_path / "memory"
    with Memory(folder) as memory:
        memory.add("before", user="ann")
        for suffix in suffixes:
            (folder / f"mnemolog.db{suffix}").unlink()
        memory.add("after", user="ann")
        (tmp_path / "copy").mkdir()
        for name, content in read_at_one_moment(folder).items():
            (tmp_path / "copy" / name).write_bytes(content)
    assert list_texts(tmp_path / "copy") == list_texts(folder) == {"before", "after"}


@posix
@pytest.mark.parametrize("thread", ["mnemolog-vectors", "mnemolog-usage", "mnemolog-self-check"])
def test_deleting_the_log_while_a_thread_connects_causes_no_crash(
    tmp_path: Path, thread: str, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    """Background threads connect after the folder is open, and SQLite reports the deletion as a disk error."""
    written, deleted = threading.Event(), threading.Event()
    is_frozen = FolderFiles.is_frozen  # the last check before a connection is made

    def delete_first(folder: FolderFiles) -> bool:
        if threading.current_thread().name == thread and not deleted.is_set():
            assert written.wait(60)
            folder.write_ahead_log.unlink()
            deleted.set()
        return is_frozen(folder)

    monkeypatch.setattr(FolderFiles, "is_frozen", delete_first)
    with Memory(tmp_path) as memory:
        memory.add("before", user="ann")
        written.set()
        assert deleted.wait(60)
        memory.add("after", user="ann")
        assert {hit.text for hit in memory.search("before after", user="ann")} == {"before", "after"}
    assert [record.message for record in caplog.records if record.exc_info] == []
    assert list_texts(tmp_path) == {"before", "after"}

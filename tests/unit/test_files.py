"""Locks, atomic writes and private folders."""

from __future__ import annotations

import os
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace

import pytest

from mnemolog import files
from mnemolog.files import WINDOWS, FileLock, make_private_folder, open_atomically, write_atomically

pytestmark = pytest.mark.unit
needs_modes = pytest.mark.skipif(WINDOWS, reason="Windows has access lists instead of modes")


@pytest.fixture
def fcntl():
    return pytest.importorskip("fcntl", reason="Windows has no shared locks")


@pytest.fixture
def no_umask() -> Iterator[None]:
    former = os.umask(0)
    yield
    os.umask(former)


def test_concurrent_probes_both_report_an_unlocked_file_as_free(
    fcntl, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The second probe runs in the middle of the first."""
    lock = FileLock(tmp_path / "lock")
    lock.path.touch()
    flock = fcntl.flock
    seen = []

    def look_meanwhile(descriptor: int, operation: int) -> None:
        flock(descriptor, operation)
        monkeypatch.undo()
        seen.append(lock.is_locked())

    monkeypatch.setattr(fcntl, "flock", look_meanwhile)
    assert not lock.is_locked()
    assert seen == [False]


def test_acquire_waits_for_a_probe_but_fails_if_the_lock_is_held(
    fcntl, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    lock = FileLock(tmp_path / "lock")
    pauses = []
    with lock.path.open("w") as looking:
        fcntl.flock(looking, fcntl.LOCK_SH)
        clock = SimpleNamespace(monotonic=lambda: 0, sleep=lambda _: pauses.append(looking.close()))
        monkeypatch.setattr(files, "time", clock)
        assert lock.acquire()
    assert lock.is_locked()
    assert not FileLock(lock.path).acquire()
    assert len(pauses) == 1
    lock.release()


def test_acquire_gives_up_on_a_probe_that_hangs(fcntl, tmp_path: Path) -> None:
    """A suspended probing process must not make `acquire` hang."""
    lock = FileLock(tmp_path / "lock")
    with lock.path.open("w") as looking:
        fcntl.flock(looking, fcntl.LOCK_SH)
        assert not lock.acquire()


def test_a_file_keeps_its_old_content_until_the_new_one_is_complete(tmp_path):
    path = tmp_path / "file"
    write_atomically(path, b"old")
    with open_atomically(path) as file:
        file.write(b"new\n")
        file.flush()
        assert path.read_bytes() == b"old"
    assert {entry: entry.read_bytes() for entry in tmp_path.iterdir()} == {path: b"new\n"}


def test_an_interrupted_write_leaves_only_the_old_file(tmp_path):
    path = tmp_path / "file"
    path.write_bytes(b"old")
    with pytest.raises(KeyboardInterrupt), open_atomically(path):
        raise KeyboardInterrupt
    assert {entry: entry.read_bytes() for entry in tmp_path.iterdir()} == {path: b"old"}


def test_the_last_of_two_atomic_writers_wins(tmp_path):
    path = tmp_path / "file"
    with open_atomically(path) as first:
        first.write(b"first")
        write_atomically(path, b"the second")
    assert path.read_bytes() == b"first"


def refuse_while_open(monkeypatch, reader):
    """Refuse to replace a file while a reader has it open, as Windows does by itself."""
    replace = Path.replace

    def replace_unless_open(source, target):
        if not reader.closed:
            raise PermissionError(13, "The file is being used by another process")
        return replace(source, target)

    if not WINDOWS:
        monkeypatch.setattr(Path, "replace", replace_unless_open)


def test_a_write_is_retried_until_the_reader_has_closed_the_file(tmp_path, monkeypatch):
    path = tmp_path / "file"
    path.write_bytes(b"old")
    with path.open("rb") as reader:
        refuse_while_open(monkeypatch, reader)
        monkeypatch.setattr(files, "time", SimpleNamespace(monotonic=lambda: 0, sleep=lambda _: reader.close()))
        write_atomically(path, b"new")
        assert reader.closed
    assert path.read_bytes() == b"new"


def test_a_reader_that_never_closes_the_file_fails_the_write(tmp_path, monkeypatch):
    path = tmp_path / "file"
    path.write_bytes(b"old")
    monkeypatch.setattr(files, "_REPLACE_TIMEOUT_SECONDS", 0.05)
    with path.open("rb") as reader:
        refuse_while_open(monkeypatch, reader)
        with pytest.raises(PermissionError):
            write_atomically(path, b"new")
    assert {entry: entry.read_bytes() for entry in tmp_path.iterdir()} == {path: b"old"}


@needs_modes
@pytest.mark.usefixtures("no_umask")
def test_a_secret_file_is_private_before_its_first_byte_is_written(tmp_path):
    with open_atomically(tmp_path / "key", mode=0o600) as file:
        assert os.fstat(file.fileno()).st_mode & 0o777 == 0o600


@needs_modes
@pytest.mark.usefixtures("no_umask")
def test_new_folders_are_private_and_an_existing_one_keeps_its_permissions(tmp_path):
    shared = tmp_path / "shared"
    shared.mkdir(0o755)
    for path in (shared, shared / "a" / "b", shared / "a" / "b"):
        make_private_folder(path)
    assert [path.stat().st_mode & 0o777 for path in (shared, shared / "a", shared / "a/b")] == [0o755, 0o700, 0o700]

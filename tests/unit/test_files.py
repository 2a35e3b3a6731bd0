"""Looking whether a file is locked is not mistaken for holding its lock."""

from __future__ import annotations

import fcntl
from pathlib import Path
from types import SimpleNamespace

import pytest

from mnemolog import files
from mnemolog.files import FileLock

pytestmark = pytest.mark.unit


def test_two_who_look_at_a_free_lock_both_find_it_free(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The second looks exactly while the first does."""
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


def test_taking_the_lock_waits_for_one_who_only_looks(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A real holder refuses it at once."""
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


def test_one_who_hangs_while_looking_is_not_waited_for_long(tmp_path: Path) -> None:
    """A stopped process must not make `acquire` hang, too."""
    lock = FileLock(tmp_path / "lock")
    with lock.path.open("w") as looking:
        fcntl.flock(looking, fcntl.LOCK_SH)
        assert not lock.acquire()

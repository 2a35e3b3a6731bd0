"""On macOS, only F_FULLFSYNC flushes the drive's cache. These tests imitate that system."""

import errno
import os
from contextlib import closing
from types import SimpleNamespace

import pytest

from mnemolog import files
from mnemolog.workers.log.sqlite.log import connect

pytestmark = pytest.mark.unit
F_FULLFSYNC = 51


@pytest.fixture
def macos(monkeypatch):
    """Record each flush as a pair of its kind and the file's inode. Setting `error` makes F_FULLFSYNC fail."""
    fcntl = pytest.importorskip("fcntl")
    system = SimpleNamespace(flushes=[], error=0)

    def flush_fully(descriptor, operation):
        assert operation == F_FULLFSYNC
        if system.error:
            raise OSError(system.error, os.strerror(system.error))
        system.flushes.append(("full", os.fstat(descriptor).st_ino))

    monkeypatch.setattr(files, "sys", SimpleNamespace(platform="darwin"))
    monkeypatch.setattr(fcntl, "F_FULLFSYNC", F_FULLFSYNC, raising=False)
    monkeypatch.setattr(fcntl, "fcntl", flush_fully)
    monkeypatch.setattr(os, "fsync", lambda descriptor: system.flushes.append(("plain", os.fstat(descriptor).st_ino)))
    return system


@pytest.mark.parametrize(("error", "kind"), [(0, "full"), (errno.ENOTSUP, "plain")])
def test_guarantee_9_a_written_file_and_its_folder_are_flushed_as_far_as_possible(macos, tmp_path, error, kind):
    macos.error = error
    files.write_atomically(tmp_path / "key", b"secret")
    assert macos.flushes == [(kind, (tmp_path / "key").stat().st_ino), (kind, tmp_path.stat().st_ino)]


def test_guarantee_9_a_failed_flush_is_not_hidden_by_the_fallback(macos, tmp_path):
    macos.error = errno.EIO
    with pytest.raises(OSError, match=os.strerror(errno.EIO)):
        files.write_atomically(tmp_path / "key", b"secret")
    assert list(tmp_path.iterdir()) == []


@pytest.mark.parametrize("durable", [True, False])
def test_guarantee_9_every_connection_flushes_the_drive_when_it_checkpoints(tmp_path, durable):
    with closing(connect(tmp_path / "log.db", durable=durable)) as database:
        assert database.execute("PRAGMA checkpoint_fullfsync").fetchone() == (1,)

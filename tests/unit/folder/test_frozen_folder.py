"""A closed folder on a full disk can be read and backed up, and becomes writable once there is room."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from mnemolog import Memory
from mnemolog.cli.main import main
from mnemolog.domain.values.errors import Fenced
from mnemolog.server.data_folder import FolderFiles

pytestmark = pytest.mark.unit

_ON_A_FULL_DISK = """
import resource, sys
from mnemolog import Memory
from mnemolog.cli.main import main
from mnemolog.client import Unavailable

unlimited = resource.getrlimit(resource.RLIMIT_FSIZE)
resource.setrlimit(resource.RLIMIT_FSIZE, (0, unlimited[1]))  # no file of this process can grow
for command in ("list", "people list", "people export ann", "audit verify", "projections status"):
    assert main([*command.split(), "--data", sys.argv[1]]) == 0, command
for command in ("show --user ann --agent assistant", "replay --as-of 2999-01-01", "usage"):
    assert main(["audit", *command.split(), "--data", sys.argv[1]]) == (command == "usage"), command  # none recorded
with Memory(sys.argv[1], patience=10) as memory:
    assert [hit.text for hit in memory.search("tea", user="ann")] == ["Ann likes tea."]
    assert "green tea" in memory.context("tea", user="ann").text
    try:
        memory.add("refused", user="ann")
    except Unavailable as error:
        assert "free some space" in str(error), error
    resource.setrlimit(resource.RLIMIT_FSIZE, unlimited)
    memory.add("There is room again.", user="ann")
"""


@pytest.fixture
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Return a closed folder with a memory, and a message that was never searched."""
    monkeypatch.setenv("MNEMOLOG_MODEL", "hashing")
    with Memory(tmp_path / "memory") as memory:
        memory.add("Ann likes tea.", user="ann")
        memory.conversation("monday", user="ann").add("user", "I drink green tea.")
    return tmp_path / "memory"


@pytest.mark.skipif(sys.platform == "win32", reason="a full disk is simulated by a limit that Windows lacks")
def test_a_folder_is_readable_on_a_full_disk_and_writable_once_there_is_room(folder: Path) -> None:
    """A program that has the folder open does not need a restart."""
    done = subprocess.run([sys.executable, "-c", _ON_A_FULL_DISK, folder], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    assert "Traceback" not in done.stderr
    with Memory(folder) as memory:
        assert [entry.text for entry in memory.list()] == ["Ann likes tea.", "There is room again."]


def test_read_only_mode_is_abandoned_if_disk_space_is_freed_while_opening(
    folder: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The read-only reader holds no lock, so it must not open the database for writing."""
    answers = iter([False, False])  # the disk is full for the first two checks only
    monkeypatch.setattr("mnemolog.server.data_folder.has_room", lambda *_: next(answers, True))
    monkeypatch.setattr("mnemolog.server.data_folder.connect", lambda *_, **__: pytest.fail("opened for writing"))
    files = FolderFiles(folder)
    assert files.open_frozen()
    with pytest.raises(Fenced):
        files.connection()


def test_backing_up_a_folder_on_a_full_disk_does_not_modify_it(folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The data folder's disk is full, but the backup's is not."""
    before = {path: path.stat().st_mtime_ns for path in (folder, *folder.rglob("*"))}
    with monkeypatch.context() as disk:
        disk.setattr("mnemolog.server.data_folder.has_room", lambda path, _: path != folder)
        assert main(["backup", str(folder.with_name("backup")), "--data", str(folder)]) == 0
    assert {path: path.stat().st_mtime_ns for path in (folder, *folder.rglob("*"))} == before
    assert main(["restore", str(folder.with_name("backup")), "--force", "--data", str(folder.with_name("new"))]) == 0
    with Memory(folder.with_name("new")) as memory:
        assert [entry.text for entry in memory.list()] == ["Ann likes tea."]

"""On a network file system, a new data folder is refused and an existing one takes no writes."""

from __future__ import annotations

import asyncio
import os
from pathlib import Path

import pytest
from starlette.testclient import TestClient

from mnemolog import Memory, SessionEvent
from mnemolog.cli.main import main
from mnemolog.domain.values.errors import Unavailable
from mnemolog.folder.application import EmbeddedApplication
from mnemolog.folder.log_loop import LogLoop
from mnemolog.process.file_system import detect_fuse_type, detect_host_share_type, detect_network_type
from mnemolog.producers import PublishError
from mnemolog.server import data_folder
from mnemolog.server.command_signing import Signatory
from mnemolog.server.data_folder import FolderFiles
from mnemolog.settings.settings import Settings

pytestmark = pytest.mark.unit


@pytest.mark.parametrize(
    ("kind", "found"),
    [("nfs4", "nfs4"), ("cifs", "cifs"), ("fuse.rclone", "fuse.rclone"), ("ext4", ""), ("overlay", "")],
)
def test_a_folders_file_system_type_is_detected(tmp_path: Path, kind: str, found: str) -> None:
    """The type is looked up by device in Linux's list of mounts."""
    device = tmp_path.stat().st_dev
    here = f"36 35 {os.major(device)}:{os.minor(device)} / /data rw,noatime master:1 - {kind} host:/export rw"
    mounts = tmp_path / "mountinfo"
    mounts.write_text(f"22 1 0:99999 / /other rw - nfs host:/ rw\n{here}\n")
    assert detect_network_type(tmp_path, mounts) == found
    assert not detect_network_type(tmp_path, tmp_path / "nowhere")


def test_no_new_log_is_created_on_a_network_file_system(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    """An existing log opens, with a warning."""
    with monkeypatch.context() as away:
        away.setattr(data_folder, "detect_network_type", lambda _: "nfs4")
        with pytest.raises(Unavailable, match=r"network file system \(nfs4\).*choose a folder on a local disk"):
            FolderFiles(tmp_path).log()
    asyncio.run(FolderFiles(tmp_path).log().close())
    monkeypatch.setattr(data_folder, "detect_network_type", lambda _: "nfs4")
    asyncio.run(FolderFiles(tmp_path).log().close())
    assert "takes no writes" in caplog.text


def test_a_folder_on_a_network_file_system_takes_no_writes_but_can_be_read_and_moved(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    remote, local = tmp_path / "remote", tmp_path / "local"
    monkeypatch.setenv("MNEMOLOG_MODEL", "hashing")
    with Memory(remote) as memory:
        memory.add("Likes tea.", user="ann")
    monkeypatch.setattr(data_folder, "detect_network_type", lambda path: "nfs4" if path.name == "remote" else "")

    with Memory(remote, patience=1) as memory:
        assert len(memory.search("tea", user="ann")) == 1
        with pytest.raises(Unavailable, match="network file system"):
            memory.add("Likes coffee.", user="ann")
    assert main(["backup", str(tmp_path / "backup"), "--data", str(remote)]) == 0
    assert main(["restore", str(tmp_path / "backup"), "--data", str(local), "--force"]) == 0

    with Memory(local) as memory:
        memory.add("Likes cake.", user="ann")
        assert [entry.text for entry in memory.list(user="ann")] == ["Likes tea.", "Likes cake."]


@pytest.mark.parametrize("kind", ["virtiofs", "fuse.virtiofs", "9p", "fakeowner", "vboxsf"])
def test_a_folder_shared_by_a_virtual_machines_host_gets_a_warning_with_the_remedy(
    tmp_path: Path, kind: str, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    """Docker Desktop, Podman and WSL mount folders this way. They still work, as in earlier releases."""
    device = tmp_path.stat().st_dev
    mounts = tmp_path / "mountinfo"
    mounts.write_text(f"36 35 {os.major(device)}:{os.minor(device)} / /data rw - {kind} host rw\n")
    monkeypatch.setattr(data_folder, "detect_host_share_type", lambda path: detect_host_share_type(path, mounts))
    asyncio.run(FolderFiles(tmp_path).log().close())
    assert f"its host ({kind})" in caplog.text
    assert "named volume" in caplog.text


@pytest.mark.parametrize(("kind", "warns"), [("fuse", True), ("fuse.mountpoint-s3", True), ("ext4", False)])
def test_a_folder_on_any_other_fuse_type_gets_a_warning(tmp_path, kind, warns, monkeypatch, caplog):
    device = tmp_path.stat().st_dev
    mounts = tmp_path / "mountinfo"
    mounts.write_text(f"36 35 {os.major(device)}:{os.minor(device)} / /data rw - {kind} blobfuse2 rw\n")
    monkeypatch.setattr(data_folder, "detect_fuse_type", lambda path: detect_fuse_type(path, mounts))
    asyncio.run(FolderFiles(tmp_path).log().close())
    assert (f"FUSE file system ({kind})" in caplog.text) == warns


@pytest.fixture
def disks(tmp_path, monkeypatch):
    """Return a local and a network disk, each with a data folder named `data`."""
    monkeypatch.setenv("MNEMOLOG_MODEL", "hashing")
    local, remote = tmp_path / "local", tmp_path / "remote"
    for disk in (local, remote):
        with Memory(disk / "data") as memory:
            memory.add("Likes tea.", user="ann")
    monkeypatch.setattr(data_folder, "detect_network_type", lambda path: "nfs4" if remote in path.parents else "")
    return local, remote


def test_a_server_and_a_restore_refuse_a_network_disk_but_a_backup_goes_there_quietly(disks, capsys, caplog):
    local, remote = disks
    assert main(["backup", str(remote / "backup"), "--data", str(local / "data")]) == 0
    assert "network" not in capsys.readouterr().err + caplog.text

    restore = ["restore", str(remote / "backup"), "--force", "--data", str(remote / "restored")]
    for command in (restore, ["serve", "--port", "0", "--data", str(remote / "data")]):
        assert main(command) == 1
        assert f"{command[-1]} is on a network file system" in capsys.readouterr().err
    assert sorted(path.name for path in remote.iterdir()) == ["backup", "data"]


def test_a_folder_on_a_network_disk_is_reported_as_not_ready(disks):
    path = disks[1] / "data"
    settings = Settings(data=path, model="hashing", no_auth=True)
    with EmbeddedApplication(settings, FolderFiles(path), Signatory(settings)) as parts:
        answer = TestClient(parts.app, base_url="http://localhost").get("/health/ready")
    assert (answer.status_code, "network file system" in answer.text) == (503, True)


def publish(memory):
    with memory.publisher() as publisher:
        publisher.publish(SessionEvent(user="ann", session="run", type="step"))


@pytest.mark.parametrize(
    "write", [lambda memory: memory.add("Rows.", user="ann"), lambda memory: memory.forget(user="ann"), publish]
)
def test_a_write_to_a_network_disk_is_refused_without_a_retry(disks, write, monkeypatch):
    require_running, attempts = LogLoop._require_running, []

    def count_attempt(loop):
        attempts.append(loop)
        require_running(loop)

    monkeypatch.setattr(LogLoop, "_require_running", count_attempt)
    with Memory(disks[1] / "data", patience=5) as memory:
        with pytest.raises((Unavailable, PublishError), match="network file system") as refusal:
            write(memory)
        assert len(memory.list(user="ann")) == 1
    assert len(attempts) == 1
    assert "may have been stored" not in str(refusal.value)

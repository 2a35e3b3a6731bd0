"""The commands of the backup jobs, run on a temporary folder instead of their volume."""

from __future__ import annotations

import os
import subprocess
import sys
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
import yaml

from mnemolog import Memory
from mnemolog.cli.main import main

pytestmark = [pytest.mark.unit, pytest.mark.skipif(sys.platform != "linux", reason="the jobs run in Linux containers")]
JOBS = Path(__file__).parents[3] / "deploy/kubernetes/components/backups"


def run_job(name, volume, **variables):
    job = yaml.safe_load((JOBS / f"{name}.yaml").read_text())["spec"]["jobTemplate"]
    (container,) = job["spec"]["template"]["spec"]["containers"]
    environment = {one["name"]: one["value"] for one in container.get("env", ())} | variables
    environment["PATH"] = f"{Path(sys.executable).parent}:{os.defpath}"
    command = [word.replace("/backups", str(volume)) for word in container["args"]]
    return subprocess.run(command, env=environment, check=False).returncode


def make_backup(volume, days, *, complete=True):
    folder = volume / f"{datetime.now(UTC) - timedelta(days=days):%Y-%m-%dT%H%M%S}"
    folder.mkdir()
    (folder / ("manifest.json" if complete else "facts.jsonl")).touch()
    return folder


def test_the_backup_and_the_erasure_list_restore_a_log_without_an_erased_user(tmp_path, monkeypatch):
    monkeypatch.setenv("MNEMOLOG_MODEL", "hashing")
    volume, source, restored = tmp_path / "volume", str(tmp_path / "source"), str(tmp_path / "restored")
    volume.mkdir()
    with Memory(source) as memory:
        for user in ("ann", "bob"):
            memory.add("Likes tea.", user=user)
        assert run_job("backup", volume, MNEMOLOG_DATA=source) == 0
        (backup,) = volume.iterdir()
        memory.forget(user="ann")
    assert run_job("erasure-list", volume, MNEMOLOG_DATA=source) == 0
    assert run_job("expiry", volume) == 0

    assert main(["audit", "import", str(backup), "--data", restored]) == 0
    assert main(["erasures", "apply", str(volume / "erasures.jsonl"), "--data", restored]) == 0
    with Memory(restored) as memory:
        assert [len(memory.list(user=user)) for user in ("ann", "bob")] == [0, 1]
    assert run_job("expiry", volume, KEEP_DAYS="-1") == 1  # The job recognises the backup's name.


def test_expiry_deletes_only_old_backups(tmp_path):
    assert run_job("expiry", tmp_path) == 0
    kept = {make_backup(tmp_path, 13.9), make_backup(tmp_path, 1), make_backup(tmp_path, 0, complete=False)}
    for name in ("erasures.jsonl", "lost+found", "2001-01-01"):
        (tmp_path / name).touch()
        kept.add(tmp_path / name)
    make_backup(tmp_path, 14.1)
    make_backup(tmp_path, 20, complete=False)

    assert run_job("expiry", tmp_path) == 0
    assert set(tmp_path.iterdir()) == kept


def test_expiry_keeps_the_last_complete_backup_and_fails(tmp_path):
    make_backup(tmp_path, 40)
    last = make_backup(tmp_path, 30)
    make_backup(tmp_path, 20, complete=False)

    assert run_job("expiry", tmp_path) == 1
    assert list(tmp_path.iterdir()) == [last]

"""The Kubernetes commands in `deploy/README.md` work when they are pasted into a shell."""

import json
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from mnemolog.process.server_process import ServerProcess
from tests.support import kubectl
from tests.support.examples import fill_in

pytestmark = pytest.mark.unit
DEPLOY = Path(__file__).parents[3] / "deploy"
BLOCKS = re.findall(r"```sh\n(.*?)```", (DEPLOY / "README.md").read_text("utf-8"), re.DOTALL)
EXEC = 'while [ "$1" != -- ]; do shift; done; shift; "$@"'
"""Runs the command of a `kubectl exec` on this machine."""


def find_block(text):
    (block,) = [block for block in BLOCKS if text in block]
    return block


def paste(script, folder, **programs):
    """Run a script in `folder`, with shell commands standing in for some programs."""
    (folder / "bin").mkdir(exist_ok=True)
    for name, commands in programs.items():
        (folder / "bin" / name).write_text(f"#!/bin/sh\n{commands}\n")
        (folder / "bin" / name).chmod(0o755)
    environment = {"PATH": f"{folder}/bin:{os.environ['PATH']}", "HOME": str(folder)}
    environment["TEST_KUBECTL"] = os.environ.get("TEST_KUBECTL", "")
    command = ["/bin/sh", "-ec", script]
    done = subprocess.run(
        command, cwd=folder, env=environment, capture_output=True, text=True, check=False, timeout=600
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


@pytest.mark.skipif(not os.environ.get("TEST_KUBECTL"), reason="TEST_KUBECTL does not name kubectl")
def test_the_steps_install_the_example_overlay(tmp_path):
    shutil.copytree(DEPLOY / "kubernetes", tmp_path / "deploy/kubernetes", ignore=shutil.ignore_patterns("mine"))
    (tmp_path / "credentials").mkdir()
    for name in ("ca.pem", "kafka-password", "redis-password", "qdrant-key"):
        (tmp_path / "credentials" / name).write_text("secret")
    steps = dict.fromkeys([find_block("cp -r"), find_block("rollout.sh")])

    cluster = f'exec "{sys.executable}" -I "{kubectl.__file__}" "{tmp_path}" "$@"'
    paste("".join(steps), tmp_path, docker="true", kubectl=cluster)

    assert "rollout status deployment/gateway" in kubectl.Cluster(tmp_path).history
    assert len(steps) == 2, "The reader must be able to edit the overlay before installing it."


@pytest.mark.skipif(not (shutil.which("curl") and shutil.which("jq")), reason="curl or jq is not on the path")
def test_the_first_request_stores_a_memory(tmp_path):
    server = ServerProcess(tmp_path / "data", environment=os.environ | {"MNEMOLOG_MODEL": "hashing"})
    try:
        output = paste(
            fill_in(find_block("port-forward"), {"http://127.0.0.1:8080": server.wait_ready().url}),
            tmp_path,
            kubectl=f'[ "$3" != port-forward ] || exec sleep 60; {EXEC}',
            mnemolog=f'MNEMOLOG_MODEL=hashing exec "{Path(sys.executable).with_name("mnemolog")}" "$@" --data data',
        )
    finally:
        server.stop()
    assert json.loads(output)["text"] == "Ann likes tea."


def test_backups_can_be_copied_out_and_into_a_new_volume(tmp_path):
    files = {"2026-11-25T011500/manifest.json", "erasures.jsonl"}
    for name in [*files, "lost+found/1"]:
        (tmp_path / "old" / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / "old" / name).write_text(name)
    new = tmp_path / "new"
    new.mkdir()

    script = fill_in(find_block("> backups.tar"), {"/backups": "old"})
    script += fill_in(find_block("< backups.tar"), {"/backups": "new"})
    paste(script, tmp_path, kubectl=f'[ "$3" = exec ] || exit 0; {EXEC}')

    assert {path.read_text() for path in new.rglob("*") if path.is_file()} == files

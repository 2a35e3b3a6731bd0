"""The `mnemolog worker audit` process signs new facts on schedule and stops cleanly."""

from __future__ import annotations

import asyncio
import os
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from mnemolog.audit import verifier
from mnemolog.cli.main import main
from tests.support.system.audited_history import lived
from tests.support.waiting import until

pytestmark = pytest.mark.system

TIMEOUT = 120.0


@pytest.fixture
def start(tmp_path: Path) -> Iterator[Callable[..., subprocess.Popen[bytes]]]:
    """Return a function that starts an audit worker. Remaining workers are killed afterwards."""
    started: list[subprocess.Popen[bytes]] = []
    auditor = {"KEY": str(tmp_path / "audit.key"), "HEADS": str(tmp_path / "heads"), "EVERY": "0.2"}
    environment = os.environ | {f"MNEMOLOG_AUDIT_{name}": value for name, value in auditor.items()}

    def run(**variables: str) -> subprocess.Popen[bytes]:
        command = [sys.executable, "-m", "mnemolog.runtime.cli", "worker", "audit", "--data", str(tmp_path / "data")]
        with (tmp_path / "worker.log").open("ab") as said:
            started.append(subprocess.Popen(command, env=environment | variables, stdout=said, stderr=said))
        return started[-1]

    yield run
    for process in started:
        process.kill()
        process.wait()


def wait(process: subprocess.Popen[bytes], held: Callable[[], bool], said: Path) -> None:
    """Wait for a condition, and fail if the process exits."""
    until(lambda: process.poll() is not None or held(), timeout=TIMEOUT, explain=said.read_text)
    assert process.poll() is None, said.read_text()


def test_audit_worker_signs_new_facts(
    start: Callable[[], subprocess.Popen[bytes]], tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """The chain of signed heads stays valid across a restart, and its last head covers the newest fact."""
    data, heads, said = tmp_path / "data", tmp_path / "heads", tmp_path / "worker.log"

    def slots() -> int:
        found = verifier.read_heads(heads) if any(heads.glob("head-*.json")) else [{"slots": {}}]
        return len(found[-1]["slots"])

    assert main(["clients", "create", "--tenant", "acme", "--data", str(data)]) == 0
    first = start()
    wait(first, lambda: slots() == 1, said)
    assert main(["clients", "create", "--tenant", "bolt", "--data", str(data)]) == 0
    wait(first, lambda: slots() == 2, said)
    first.send_signal(signal.SIGTERM)
    assert first.wait(TIMEOUT) == 0
    assert main(["clients", "create", "--tenant", "cat", "--data", str(data)]) == 0
    second = start()
    wait(second, lambda: slots() == 3, said)
    second.kill()
    second.wait()
    found = verifier.read_heads(heads)
    verifier.check_heads(found, found[0]["key"])
    trust = ["--heads", str(heads), "--trust", found[0]["key"]]
    assert main(["audit", "verify", "--data", str(data), *trust]) == 0
    capsys.readouterr()


def test_the_audit_worker_stops_without_errors_on_kafka(start, kafka, tmp_path):
    cluster, said = kafka.topics(2), tmp_path / "worker.log"
    asyncio.run(lived(cluster, tmp_path / "state", owners=6))
    worker = start(
        MNEMOLOG_KAFKA=cluster.servers,
        MNEMOLOG_PARTITIONS="2",
        MNEMOLOG_TOPIC_PREFIX=cluster.prefix,
        MNEMOLOG_AUDIT_EVERY="600",
    )
    wait(worker, lambda: "head 1 signed" in said.read_text(), said)
    worker.terminate()
    assert worker.wait(TIMEOUT) == 0
    assert "ERROR" not in said.read_text()

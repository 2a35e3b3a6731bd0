"""SIGTERM stops a process that is still starting, even as a container's first process, and a gateway without Kafka."""

from __future__ import annotations

import os
import re
import signal
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from pathlib import Path

import httpx
import pytest

from mnemolog.process.server_process import ServerProcess
from mnemolog.server.retention import usage_log
from tests.support.killing.processes import METRICS_TOKEN, Deployment
from tests.support.network import NetworkPath
from tests.support.waiting import until

pytestmark = pytest.mark.system
AS_FIRST_PROCESS = ["/usr/bin/unshare", "--map-root-user", "--pid", "--fork", "--kill-child"]
GRACE_SECONDS = 55  # the manifests' grace period, less the gateway's preStop hook


@contextmanager
def start_as_first_process(arguments, environment, log):
    """Run a command as PID 1 of a new namespace. Yield its parent, which exits with the same code, and its pid."""
    if not Path(AS_FIRST_PROCESS[0]).exists() or subprocess.run([*AS_FIRST_PROCESS, "true"], check=False).returncode:
        pytest.skip("`unshare` cannot make a process namespace here")
    command = [*AS_FIRST_PROCESS, sys.executable, "-m", "mnemolog.runtime.cli", *map(str, arguments)]
    with log.open("wb") as output, subprocess.Popen(command, env=environment, stdout=output, stderr=output) as parent:
        try:
            yield parent, int(until(Path(f"/proc/{parent.pid}/task/{parent.pid}/children").read_text))
        finally:
            parent.kill()


@pytest.mark.parametrize("command", ["worker sequencer", "serve --port 0", "audit export backup"])
def test_a_containers_process_fails_on_sigterm_during_its_imports(command, kafka, redis, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    # Replace a slow library with one whose import never ends, and which swallows exceptions as optional imports do.
    (tmp_path / "pydantic.py").write_text(
        "import time\nprint('importing', flush=True)\nwhile True:\n try: time.sleep(1)\n except BaseException: pass\n"
    )
    environment, log = Deployment(kafka, redis, tmp_path, ()).environment, tmp_path / "log"
    with start_as_first_process(command.split(), environment, log) as (parent, pid):
        until(lambda: "importing" in log.read_text())
        os.kill(pid, signal.SIGTERM)
        assert parent.wait(20) == 128 + signal.SIGTERM


@pytest.mark.parametrize("moment", ["is starting", "works on partitions"])
def test_a_containers_sequencer_stops_once_it_has_loaded(moment, kafka, redis, tmp_path):
    environment, log = Deployment(kafka, redis, tmp_path, (), handover_seconds="1800").environment, tmp_path / "log"
    with start_as_first_process(["worker", "sequencer", "--data", tmp_path / "data"], environment, log) as (
        parent,
        pid,
    ):
        until(lambda: moment in log.read_text(), 0.005, timeout=120)
        os.kill(pid, signal.SIGTERM)
        code = parent.wait(GRACE_SECONDS)
    assert code == 0 or (moment == "is starting" and code == 128 + signal.SIGTERM), log.read_text()


def read_during_a_flush(client):
    end = time.monotonic() + 2 * usage_log._PAUSE_SECONDS
    until(lambda: client.get("/memories?user=ann").is_success and time.monotonic() > end, 0.5)


def test_a_gateway_stops_while_kafka_is_unreachable(kafka, redis, tmp_path):
    deployment = Deployment(kafka, redis, tmp_path, ())
    worker, path = deployment.another("all"), NetworkPath(deployment.cluster.servers)
    with ExitStack() as stack:
        stack.callback(path.close)
        worker.start()
        stack.callback(worker.kill)
        environment = deployment.environment | {"MNEMOLOG_KAFKA": path.url, "MNEMOLOG_WRITE_WAIT": "2"}
        gateway = ServerProcess(tmp_path / "gateway", "--no-auth", environment=environment)
        stack.callback(gateway.kill)
        client = stack.enter_context(httpx.Client(base_url=gateway.wait_ready().url, trust_env=False, timeout=60))
        until(lambda: client.post("/memories", json={"user": "ann", "text": "Likes tea."}).is_success)

        # The alert for missing roles depends on these series.
        metrics = client.get("/metrics", headers={"Authorization": f"Bearer {METRICS_TOKEN}"}).text + worker.metrics()
        roles = re.findall(r'mnemolog_role{role="(\w+)"} 1', metrics)
        assert sorted(roles) == ["gateway", "projector", "retention", "router", "sequencer"]

        # One flush of the usage log connects its producer, and a later one then waits for Kafka.
        read_during_a_flush(client)
        path.cut()
        read_during_a_flush(client)
        assert not client.post("/memories", json={"user": "ann", "text": "Likes jam."}).is_success

        stopping = stack.enter_context(ThreadPoolExecutor(1)).submit(gateway.stop)
        stack.callback(gateway.kill)  # If it hangs, kill it before the executor waits for its thread.
        assert stopping.result(GRACE_SECONDS) == 0

"""A worker that cannot start exits with an error. For workers that are killed, see `test_killing`."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.brokers import Kafka
from tests.support.redis_servers import RedisServer

pytestmark = pytest.mark.system
WORKER = [sys.executable, "-m", "mnemolog.runtime.cli", "worker", "all"]
TIMEOUT = 150.0
"""In seconds. Kafka's client alone waits 40 for a missing topic."""


def test_a_worker_without_its_topics_ends_with_an_error(redis: RedisServer, kafka: Kafka, tmp_path: Path) -> None:
    """The nonzero exit code lets a supervisor notice the failure."""
    settings = {
        "MNEMOLOG_KAFKA": kafka.servers,
        "MNEMOLOG_TOPIC_PREFIX": "nobody-made-these.",
        "MNEMOLOG_REDIS": redis.url,
    }
    environment = {n: v for n, v in os.environ.items() if not n.startswith("MNEMOLOG_")} | settings
    command = [*WORKER, "--data", str(tmp_path / "worker")]
    done = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=TIMEOUT, check=False)
    assert done.returncode != 0
    assert "mnemolog topics" in done.stderr

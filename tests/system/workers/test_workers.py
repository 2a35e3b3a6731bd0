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
"""Timeout in seconds. The Kafka client alone waits 40 seconds for a missing topic."""


def test_worker_exits_with_an_error_if_its_topics_are_missing(redis: RedisServer, kafka: Kafka, tmp_path: Path) -> None:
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

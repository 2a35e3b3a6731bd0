"""Erasure with a real worker process removes the data from Redis, from its files and from the usage log on Kafka."""

from __future__ import annotations

import json
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import httpx
import pytest

from mnemolog.process.server_process import ServerProcess
from tests.support.brokers import Kafka
from tests.support.files import find_files
from tests.support.killing.processes import TIMEOUT, Deployment, Node
from tests.support.redis_servers import RedisServer
from tests.support.waiting import until

pytestmark = pytest.mark.system
TEXT = "the launch code of the red button is seventeen"
NAME = "an-invoker-who-leaves"


class Whole:
    """One worker with every role, and one gateway without authentication."""

    def __init__(self, kafka: Kafka, redis: RedisServer, folder: Path, **settings: str) -> None:
        deployment = Deployment(kafka, redis, folder, (), redis_rewrite="1", grace_days="0", **settings)
        self.redis = redis
        self.environment = deployment.environment
        self.worker = Node("all", folder / "worker", self.environment)
        self.worker.start()
        until(self.worker.has_share)
        (folder / "gateway").mkdir()
        self.gateway = ServerProcess(folder / "gateway" / "data", "--no-auth", environment=self.environment)
        self._client = httpx.Client(base_url=self.gateway.wait_ready(TIMEOUT).url, trust_env=False, timeout=30)

    def __call__(self, method: str, path: str, body: Any = None) -> Any:
        answer = self._client.request(method, path, json=body)
        assert answer.status_code < 300, answer.text
        return answer.json() if answer.content else None

    def operate(self, *arguments: str) -> Any:
        command = [sys.executable, "-m", "mnemolog.runtime.cli", *arguments, "--json"]
        done = subprocess.run(command, env=self.environment, capture_output=True, text=True, check=True)
        return json.loads(done.stdout)

    def files_with(self, text: str) -> set[str]:
        """Return the Redis files that contain a text, ignoring files that disappear."""
        return find_files(self.redis.folder, text.encode())

    def names_in_usage(self) -> list[str]:
        """Return the invoker of every usage record. The audit request itself has no invoker."""
        records = self("GET", "/audit/usage")["records"]
        return [record["scope"].get("invoker", "") for record in records]

    def stop(self) -> None:
        self._client.close()
        self.gateway.stop()
        self.worker.stop()


@pytest.fixture
def whole(kafka: Kafka, redis: RedisServer, tmp_path: Path) -> Iterator[Whole]:
    found = Whole(kafka, redis, tmp_path)
    yield found
    found.stop()


def test_guarantee_7_an_erased_owner_is_removed_from_redis_its_files_and_the_usage_log(whole: Whole) -> None:
    """The status command reports what still awaits compaction, and the metrics show that Redis is clean."""
    owner = {"agentID": "a", "invokerID": NAME}
    whole("POST", "/v1/memories", {**owner, "content": TEXT})
    whole("POST", "/v1/memories", {"agentID": "a", "invokerID": "stays", "content": "likes tea"})
    found = whole("POST", "/v1/memories/search", {**owner, "query": TEXT, "threshold": 0.0})["value"]
    assert [hit["content"] for hit in found] == [TEXT]
    whole("POST", "/v1/memories/search", {"agentID": "a", "invokerID": "stays", "query": "likes tea"})
    until(lambda: {NAME, "stays"} <= set(whole.names_in_usage()))
    assert whole.files_with(TEXT)
    assert whole.files_with(NAME)

    whole("POST", "/v1/admin/erasures", {"kind": "owner", **owner})
    assert whole("GET", "/v1/memories?$count=true")["@odata.count"] == 1
    until(lambda: not whole.files_with(TEXT) and not whole.files_with(NAME))
    until(lambda: NAME not in whole.names_in_usage())
    assert "stays" in whole.names_in_usage()

    # Metrics are sampled every few seconds. Wait for the hidden rows to go first, because Redis's files are reported as
    # clean until then.
    until(lambda: 'mnemolog_erased_not_gone_seconds{place="hidden"} 0.0' in whole.worker.metrics())
    until(lambda: 'mnemolog_erased_not_gone{place="redis files"} 0.0' in whole.worker.metrics())

    told = {row["kind"]: row for row in whole.operate("retention", "status", "--log")}
    assert told["facts"]["count"] == 2  # the memory and the fact that hid its owner
    assert told["facts"]["seconds"] >= 0
    assert told["commands"]["count"] >= 3
    assert set(told) == {"facts", "commands"}


def test_guarantee_7_a_plan_erases_a_search_that_another_gateway_has_not_written_yet(kafka, redis, tmp_path):
    with ExitStack() as stack:
        whole = Whole(kafka, redis, tmp_path, usage="queries")
        stack.callback(whole.stop)
        other = ServerProcess(tmp_path / "other", "--no-auth", environment=whole.environment)
        stack.callback(other.stop)
        search_url = f"{other.wait_ready(TIMEOUT).url}/memories/search"
        memory = whole("POST", "/memories", {"user": "ann", "text": TEXT})

        for query in ("the red button", TEXT):
            httpx.post(search_url, json={"user": "ann", "query": query}, trust_env=False, timeout=60).raise_for_status()
        whole("POST", "/forget", {"user": "ann", "ids": [memory["id"]], "containing": "seventeen"})

        until(lambda: "the red button" in json.dumps(whole("GET", "/audit/usage")))
        assert "seventeen" not in json.dumps(whole("GET", "/audit/usage"))

"""A worker's health and metrics routes report its partitions, its lag, and what it waits for."""

from __future__ import annotations

import re
from pathlib import Path

import httpx
import pytest

from tests.support.brokers import Kafka
from tests.support.killing.processes import Deployment, Node
from tests.support.redis_servers import RedisServer
from tests.support.waiting import until

pytestmark = pytest.mark.system
ALL = range(4)


def are_split(one: dict[int, str] | None, other: dict[int, str] | None) -> bool:
    """Return whether both workers have partitions, and each partition has exactly one worker."""
    return bool(one) and bool(other) and sorted([*(one or ()), *(other or ())]) == list(ALL)


def read_readiness(node: Node) -> int:
    """Return the status code of a node's readiness check."""
    return httpx.get(f"{node.url}/health/ready", trust_env=False, timeout=5).status_code


def test_worker_health_reports_readiness_and_what_it_is_waiting_for(
    kafka: Kafka, redis: RedisServer, tmp_path: Path
) -> None:
    """Without Redis, a projector is live but not ready. A second projector takes a share of its partitions."""
    deployment = Deployment(kafka, redis, tmp_path, ("projector",))
    node, spare = deployment.nodes
    node.start()
    try:
        until(lambda: node.partitions() == dict.fromkeys(ALL, "works"))
        assert read_readiness(node) == 200
        assert httpx.get(f"{node.url}/metrics", trust_env=False, timeout=5).status_code == 401
        metrics = node.metrics()
        assert 'mnemolog_partitions{role="projector"} 4.0' in metrics
        for number in ALL:
            assert f'mnemolog_partition_works{{partition="{number}",role="projector"}} 1.0' in metrics
            assert f'mnemolog_gap_records{{partition="{number}",role="projector"}} 0.0' in metrics
        redis.kill()
        until(lambda: all(state != "works" for state in (node.partitions() or {0: "works"}).values()))
        assert node.live()
        assert read_readiness(node) == 503
        assert re.search(r"mnemolog_partition_works\{.*\} 0.0", node.metrics())
        redis.start()
        until(lambda: node.partitions() == dict.fromkeys(ALL, "works"))
        spare.start()
        until(lambda: are_split(node.partitions(), spare.partitions()))
        assert node.stop() == 0
        until(lambda: spare.partitions() == dict.fromkeys(ALL, "works"))
    finally:
        codes = [one.stop() for one in (node, spare) if one.runs]
    assert codes == [0]

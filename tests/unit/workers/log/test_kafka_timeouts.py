"""Kafka's clients time out on a hanging broker, and can bootstrap from any broker seen before."""

from __future__ import annotations

import asyncio
import socket
from types import SimpleNamespace
from typing import Any

import pytest
from aiokafka.errors import KafkaConnectionError

from mnemolog.workers.log import kafka_cluster
from mnemolog.workers.log.kafka_cluster import Cluster

pytestmark = pytest.mark.unit


@pytest.mark.parametrize("kind", ["consumer", "producer", "admin"])
def test_a_broker_that_accepts_and_then_hangs_times_out(kind: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """The client's default timeout is 40 s, so the test's limit of 20 s shows that ours applies."""
    monkeypatch.setattr(kafka_cluster, "_REQUEST_TIMEOUT_MS", 100)

    async def story(port: int) -> None:
        client = getattr(Cluster(f"127.0.0.1:{port}"), kind)()
        async with asyncio.timeout(20):
            with pytest.raises(KafkaConnectionError):
                await client.start()
            await (client.close if kind == "admin" else client.stop)()

    with socket.create_server(("127.0.0.1", 0)) as listening:  # the connection is accepted, but never answered
        asyncio.run(story(listening.getsockname()[1]))


def test_new_clients_bootstrap_from_all_discovered_brokers(monkeypatch: pytest.MonkeyPatch) -> None:
    """The configured broker may be down when the next client starts."""
    monkeypatch.setattr(kafka_cluster, "_found", {})
    brokers = [SimpleNamespace(host=host, port=9092) for host in ("a.example", "b.example", "::1")]

    client: Any = SimpleNamespace(
        start=lambda: asyncio.sleep(0), _client=SimpleNamespace(cluster=SimpleNamespace(brokers=lambda: brokers))
    )
    named = Cluster("a.example:9092")
    assert named.known == ["a.example:9092"]
    asyncio.run(named.start_client(client))
    assert Cluster("a.example:9092").known == ["a.example:9092", "b.example:9092", "[::1]:9092"]
    assert Cluster("other.example:9092").known == ["other.example:9092"]

"""Kafka's clients time out on a hanging broker, and can bootstrap from any broker seen before."""

from __future__ import annotations

import asyncio
import socket
from unittest.mock import AsyncMock, Mock

import aiokafka.client
import pytest
from aiokafka.errors import KafkaConnectionError
from aiokafka.protocol.metadata import MetadataResponse_v5

from mnemolog.workers.log.kafka import cluster as kafka_cluster
from mnemolog.workers.log.kafka.cluster import Cluster
from mnemolog.workers.log.kafka.internals.patches import patch_aiokafka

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
    named = Cluster("a.example:9092")
    brokers = [(number, host, 9092, None) for number, host in enumerate(["a.example", "b.example", "::1"])]
    connection = Mock(send=AsyncMock(return_value=MetadataResponse_v5(0, brokers, "", 0, [])))
    patch_aiokafka()  # Otherwise, the first client would replace the fake connection with a real one.
    monkeypatch.setattr(aiokafka.client, "create_conn", AsyncMock(return_value=connection))

    async def story() -> None:
        admin = named.admin()
        await admin.start()
        await admin.close()

    assert named.known == ["a.example:9092"]
    asyncio.run(story())
    assert sorted(Cluster("a.example:9092").known) == ["[::1]:9092", "a.example:9092", "b.example:9092"]
    assert Cluster("other.example:9092").known == ["other.example:9092"]

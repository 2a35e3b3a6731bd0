"""Kafka's clients send nothing once they are given up, and a broker that is not ready causes an error."""

import asyncio
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest
from aiokafka.conn import AIOKafkaConnection
from aiokafka.errors import GroupLoadInProgressError, KafkaConnectionError, KafkaError
from aiokafka.producer import sender
from aiokafka.protocol.commit import OffsetFetchRequest

from mnemolog.domain.values.errors import MnemologError
from mnemolog.workers.log.kafka import cluster as kafka_cluster
from mnemolog.workers.log.kafka.cluster import Cluster, close_quietly
from mnemolog.workers.log.kafka.internals import patches as kafka_patches
from mnemolog.workers.log.kafka.internals.connections import open_connection
from tests.support.system.sequencers import story

pytestmark = pytest.mark.unit


@pytest.fixture(autouse=True)
def wire(monkeypatch):
    """Replace the network under every connection."""
    wire = SimpleNamespace(connect=AsyncMock(), send=AsyncMock(), close=Mock())
    for name, fake in vars(wire).items():
        monkeypatch.setattr(AIOKafkaConnection, name, fake)
    monkeypatch.setattr(kafka_cluster, "_FORCE_CLOSE_SECONDS", 600)
    return wire


def break_stop(client):
    """Return a `stop` method that fails."""

    async def stop(_):
        raise KafkaError

    client._closed = True
    return stop.__get__(client)


@story
async def test_guarantee_7_a_producer_that_cannot_stop_never_sends_its_records(wire):
    producer = Cluster("unused").producer()
    connection = await open_connection("unused", 1, on_close=producer.client._on_connection_closed)
    producer.client._conns[0] = connection
    producer.client.close = AsyncMock()
    producer._sender = AsyncMock(close=AsyncMock(side_effect=KafkaError))
    delivery = await producer._message_accumulator.add_message(("topic", 0), b"key", b"erased", 600)

    await close_quietly(break_stop(producer))

    assert isinstance(delivery.exception(), KafkaError)
    wire.close.assert_called_once()
    producer._sender.close.assert_awaited_once()
    producer.client.close.assert_awaited_once()
    with pytest.raises(KafkaConnectionError, match="the client is closed"):
        connection.send(object())


@story
async def test_a_consumer_that_cannot_stop_leaves_no_task_that_would_reconnect():
    consumer = Cluster("unused").consumer()
    fetch, heartbeat = (asyncio.create_task(asyncio.Event().wait()) for _ in range(2))
    consumer._fetcher = AsyncMock(_pending_tasks={fetch})
    consumer._coordinator = SimpleNamespace(heartbeat=heartbeat, group="a")
    consumer._client.close = AsyncMock()

    await close_quietly(break_stop(consumer))

    assert [fetch.cancelling(), heartbeat.cancelling()] == [1, 1]
    consumer._fetcher.close.assert_awaited_once()
    consumer._client.close.assert_awaited_once()


@story
async def test_a_cancelled_start_closes_its_connection(wire):
    wire.send.side_effect = asyncio.CancelledError
    connection = await open_connection("unused", 1)
    with pytest.raises(asyncio.CancelledError):
        await connection.send(object())
    wire.close.assert_called_once()


@pytest.mark.parametrize(
    ("options", "ready", "not_ready", "error"),
    [
        ({}, {"brokers": [1]}, {"brokers": []}, KafkaConnectionError),
        ({"on_close": Mock()}, {"error_code": 0}, {"error_code": 14}, GroupLoadInProgressError),
    ],
    ids=["no brokers", "no offsets"],
)
@story
async def test_the_empty_answer_of_a_broker_that_is_not_ready_is_an_error(wire, options, ready, not_ready, error):
    wire.send.side_effect = [SimpleNamespace(**not_ready), SimpleNamespace(**ready)]
    connection = await open_connection("unused", 1, **options)
    with pytest.raises(error):
        await connection.send(Mock(OffsetFetchRequest))
    assert vars(await connection.send(Mock(OffsetFetchRequest))) == ready


def test_an_incompatible_version_of_aiokafka_is_refused(monkeypatch):
    kafka_patches.patch_aiokafka()
    monkeypatch.delattr(sender, "BACKOFF_OVERRIDE")
    with pytest.raises(MnemologError, match="it has no BACKOFF_OVERRIDE"):
        kafka_patches.patch_aiokafka.__wrapped__()

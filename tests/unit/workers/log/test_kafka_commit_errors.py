"""A writer on Kafka translates the errors of the broker, and passes on all others."""

import asyncio
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest
from aiokafka.errors import IllegalOperation, KafkaError, ProducerFenced

from mnemolog.domain.values.errors import Fenced, Unavailable
from mnemolog.domain.values.topics import FACTS, OUTCOMES
from mnemolog.workers.log.kafka import transaction as kafka_transaction
from mnemolog.workers.log.kafka.cluster import Cluster
from mnemolog.workers.log.kafka.records import ProducedRecord
from mnemolog.workers.log.kafka.transaction import Writer
from tests.support.system.sequencers import story

pytestmark = pytest.mark.unit


async def open_failing_writer(error, broker_error=None):
    """Return a writer whose commit raises `error`, after the broker has answered with `broker_error`."""
    answer = Mock(done=lambda: True, cancelled=lambda: False, exception=lambda: broker_error)
    producer = AsyncMock(
        commit_transaction=AsyncMock(side_effect=error),
        _txn_manager=SimpleNamespace(wait_for_transaction_end=lambda: answer),
    )
    writer = Writer(Mock(Cluster, producer=Mock(return_value=producer)), 0)
    await writer.open()
    return writer


@story
async def test_guarantee_9_a_commit_that_fails_unexpectedly_is_not_reported_as_stored():
    writer = await open_failing_writer(RuntimeError("a bug in the client"))
    with pytest.raises(RuntimeError, match="a bug in the client"):
        await writer.commit({})


@story
async def test_a_commit_that_kafka_never_answers_times_out(monkeypatch):
    monkeypatch.setattr(kafka_transaction, "_PATIENCE_FACTOR", 0.001)
    writer = await open_failing_writer(asyncio.Event().wait)
    with pytest.raises(Unavailable, match="no commit after"):
        await writer.commit({})


@story
async def test_a_cancelled_commit_stays_cancelled_even_if_the_writer_was_fenced():
    """A sequencer restarts after Fenced, so a rebalance would wait in vain for it to stop."""
    writer = await open_failing_writer(asyncio.CancelledError, ProducerFenced())
    with pytest.raises(asyncio.CancelledError):
        await writer.commit({})


@pytest.mark.parametrize(
    ("error", "raised", "message"),
    [
        (TimeoutError, Unavailable, "no transaction coordinator"),
        (KafkaError, Unavailable, "cannot take over partition 0: KafkaError"),
        (asyncio.CancelledError, asyncio.CancelledError, None),
    ],
)
@story
async def test_a_failed_takeover_closes_its_producer_and_allows_no_commit(error, raised, message):
    producer = AsyncMock(start=AsyncMock(side_effect=error))
    writer = Writer(Mock(Cluster, producer=Mock(return_value=producer)), 0)
    with pytest.raises(raised, match=message):
        await writer.open()
    producer.stop.assert_awaited_once()
    with pytest.raises(Fenced):
        await writer.commit({})


@pytest.mark.parametrize(
    ("error", "broker_error", "raised"),
    [
        (KafkaError, None, Unavailable),
        (AssertionError, KafkaError(), Unavailable),
        (ProducerFenced, None, Fenced),
        (IllegalOperation, ProducerFenced(), Fenced),
    ],
)
@story
async def test_guarantee_1_a_writer_aborts_a_refused_commit_and_never_commits_again(error, broker_error, raised):
    writer = await open_failing_writer(error, broker_error)
    producer = writer._producer
    with pytest.raises(raised) as refused:
        await writer.commit({})
    assert isinstance(refused.value.__cause__, type(broker_error) if broker_error else error)
    producer.abort_transaction.assert_awaited_once()
    producer.stop.assert_awaited_once()
    with pytest.raises(Fenced, match="its last transaction failed"):
        await writer.commit({})


@pytest.mark.parametrize(
    ("first", "raised", "message"),
    [
        pytest.param(ProducerFenced(), Fenced, "another process", id="the first batch has the cause"),
        pytest.param(SimpleNamespace(offset=0), Unavailable, "IllegalOperation", id="the first batch was written"),
        pytest.param(SimpleNamespace(offset=-1), Unavailable, "no offset", id="the first batch has no offset"),
    ],
)
@story
async def test_guarantee_2_nothing_is_committed_unless_every_batch_is_acknowledged(first, raised, message):
    writer = await open_failing_writer(None)
    producer = writer._producer
    delivery = asyncio.create_task(AsyncMock(side_effect=[first])())
    producer.create_batch = Mock()
    producer.send_batch.side_effect = [delivery, delivery if message == "no offset" else IllegalOperation]

    record = ProducedRecord(b"key", b"{}", [])
    with pytest.raises(raised, match=message):
        await writer.commit({FACTS: [record], OUTCOMES: [record]})
    producer.commit_transaction.assert_not_awaited()

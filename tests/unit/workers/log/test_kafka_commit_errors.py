"""A commit on Kafka passes on every error that does not come from the broker."""

import asyncio
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest
from aiokafka.errors import ProducerFenced

from mnemolog.workers.log.kafka_cluster import Cluster
from mnemolog.workers.log.kafka_transaction import Writer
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
async def test_a_cancelled_commit_stays_cancelled_even_if_the_writer_was_fenced():
    """A sequencer restarts after Fenced, so a rebalance would wait in vain for it to stop."""
    writer = await open_failing_writer(asyncio.CancelledError, ProducerFenced())
    with pytest.raises(asyncio.CancelledError):
        await writer.commit({})

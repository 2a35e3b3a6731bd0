"""Kafka's clients never swallow a cancellation, so a worker always stops when it is asked to."""

from __future__ import annotations

import asyncio
import contextlib

import pytest
from aiokafka import TopicPartition
from aiokafka.errors import KafkaError, ProducerFenced

from mnemolog.workers.log.kafka import cluster as kafka_cluster
from mnemolog.workers.log.kafka.cluster import Cluster, close_quietly
from mnemolog.workers.log.kafka.transaction import Writer
from tests.support.waiting import is_empty, until_async


def test_a_cancellation_at_the_end_of_a_close_reaches_the_caller() -> None:
    """One of a worker's roles can fail while another is closing its client for a retry."""

    async def story() -> None:
        async def close() -> None:
            caller.cancel()

        caller = asyncio.create_task(close_quietly(close))
        with pytest.raises(asyncio.CancelledError):
            await caller

    asyncio.run(story())


def test_a_cancellation_that_the_client_swallows_reaches_the_caller() -> None:
    """The client suppresses CancelledError while it waits for its own tasks to end."""

    async def story() -> None:
        closing = asyncio.Event()

        async def close() -> None:
            closing.set()
            with contextlib.suppress(asyncio.CancelledError):
                await asyncio.Event().wait()

        caller = asyncio.create_task(close_quietly(close))
        await closing.wait()
        caller.cancel()
        with pytest.raises(asyncio.CancelledError):
            await caller

    asyncio.run(story())


def test_an_error_while_closing_is_ignored() -> None:
    """The client may be broken already."""

    async def close() -> None:
        raise OSError

    asyncio.run(close_quietly(close))


def test_a_close_that_hangs_times_out(monkeypatch: pytest.MonkeyPatch) -> None:
    """Without a timeout, closing would wait for a broker that is down."""
    monkeypatch.setattr(kafka_cluster, "_CLOSE_TIMEOUT_SECONDS", 0.01)
    asyncio.run(close_quietly(asyncio.Event().wait))


def test_closing_a_stuck_producer_leaks_no_task_or_connection(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """A leaked producer could later deliver records that its caller has given up on."""
    monkeypatch.setattr(kafka_cluster, "_CLOSE_TIMEOUT_SECONDS", 0.05)

    async def story() -> None:
        producer = Cluster("nowhere:1").producer()
        before = asyncio.all_tasks()
        producer._sender._sender_task = asyncio.create_task(asyncio.Event().wait())
        sent = await producer._message_accumulator.add_message(TopicPartition("t", 0), b"k", b"v", 1)
        closed = asyncio.Event()

        async def close() -> None:
            closed.set()

        monkeypatch.setattr(producer.client, "close", close)
        await close_quietly(producer.stop)
        async with asyncio.timeout(10):
            await closed.wait()
            await until_async(lambda: asyncio.all_tasks() - before, 0.01, accept=is_empty)
        assert isinstance(sent.exception(), KafkaError)

    asyncio.run(story())


def test_cancellation_takes_precedence_over_fencing() -> None:
    """A rebalance both cancels and fences the task, then waits for it.

    Seeing only the fencing, it would keep running.
    """

    async def story() -> None:
        producer = Cluster("nowhere:1").producer(transactional_id="mine")
        transaction = producer._txn_manager
        transaction.set_pid_and_epoch(1, 0)
        writer = Writer(Cluster("nowhere:1"), 0)
        writer._producer = producer
        committing = asyncio.create_task(writer.commit({}))
        await until_async(lambda: transaction.needs_transaction_commit() is not None, 0)
        transaction.fatal_error(ProducerFenced())
        committing.cancel()
        with pytest.raises(asyncio.CancelledError):
            await committing

    asyncio.run(story())

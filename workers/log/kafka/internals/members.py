"""Reach the private members of aiokafka's consumers and producers, for which it has no public API."""

# ruff: noqa: SLF001 -- this is the module's purpose

from __future__ import annotations

import asyncio
import contextlib
from itertools import chain
from typing import Any

from aiokafka import AIOKafkaConsumer, AIOKafkaProducer, TopicPartition
from aiokafka.cluster import ClusterMetadata
from aiokafka.errors import KafkaError

from mnemolog.workers.log.kafka.internals.client import KafkaClient, get_client
from mnemolog.workers.log.kafka.internals.connections import silence_client


def describe_partition(view: ClusterMetadata, tp: TopicPartition) -> Any:
    """Return a partition's leader, replicas and in-sync replicas."""
    return view._partitions[tp.topic][tp.partition]


async def ask_for_offsets(consumer: AIOKafkaConsumer, broker: int, topics: Any) -> Any:
    """Ask a specific broker for offsets. aiokafka's public API does not reveal which broker has answered."""
    return await consumer._fetcher._proc_offset_request(broker, topics)


def set_fetch_bytes(consumer: AIOKafkaConsumer, max_bytes: int) -> None:
    """Limit the size of the next fetches from a partition."""
    consumer._fetcher._max_partition_fetch_bytes = max_bytes


def has_coordinator(consumer: AIOKafkaConsumer) -> bool:
    """Return whether a consumer has found its group's coordinator."""
    return getattr(consumer._coordinator, "coordinator_id", None) is not None


def request_rejoin(consumer: AIOKafkaConsumer) -> None:
    """Start a rebalance of the consumer's group."""
    consumer._coordinator.request_rejoin()


def get_broker_error(producer: AIOKafkaProducer) -> BaseException | None:
    """Return the error that the broker gave for the producer's transaction, or None.

    After a background failure, the producer's next call raises only a generic error.
    """
    waiter = producer._txn_manager.wait_for_transaction_end()
    return waiter.exception() if waiter is not None and waiter.done() and not waiter.cancelled() else None


async def force_close(client: KafkaClient, seconds: float) -> None:
    """Cancel a client's tasks and close its connections, ignoring any errors.

    The client's own `stop` would give up at the first failure. `seconds` is the timeout for closing each component,
    such as the sender or the fetcher.
    """
    parts = []
    if isinstance(client, AIOKafkaProducer):
        silence_client(client.client)
        # Fail all pending batches, as aiokafka itself does after an error in the sender.
        client._message_accumulator.fail_all(KafkaError("given up"))
        for batch in chain.from_iterable(client._message_accumulator._batches.values()):
            batch._drain_waiter.exception()  # Retrieve the exception, so that asyncio does not log it.
        parts.append(client._sender)  # Close the sender directly, because `stop` would first try to send everything.
    elif isinstance(client, AIOKafkaConsumer) and (fetcher := client._fetcher):
        coordinator = getattr(client._coordinator, "__dict__", {})  # Each kind of coordinator has different tasks.
        for task in (*coordinator.values(), *fetcher._pending_tasks):  # Left running, these tasks would reconnect.
            if isinstance(task, asyncio.Task):
                task.cancel()
        parts.append(fetcher)

    for part in (*parts, get_client(client)):
        with contextlib.suppress(Exception, asyncio.CancelledError):
            async with asyncio.timeout(seconds):
                await part.close()

"""The transactional producer that writes a partition's facts, from `take` until its first error.

1. Opening the producer fences the previous owner, aborts its open transaction, and waits for the markers of its
   committed transactions. The end of the fact topic is then stable, so a replay can read up to it.
2. A batch is committed only after all its records are acknowledged: the client would commit despite rejected records.
3. After any error the producer is closed for good. If it was fenced, another process is the owner now. If a record was
   rejected, the sequence numbers have a gap, after which the broker accepts nothing.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable, Mapping, Sequence

from aiokafka import AIOKafkaProducer
from aiokafka.errors import (
    IllegalOperation,
    InvalidProducerEpoch,
    InvalidProducerIdMapping,
    InvalidTxnState,
    KafkaError,
    ProducerFenced,
)
from aiokafka.producer.message_accumulator import BatchBuilder
from aiokafka.structs import RecordMetadata

from mnemolog.domain.values.errors import Fenced, Unavailable
from mnemolog.domain.values.topics import FACTS, OUTCOMES
from mnemolog.workers.log.kafka.cluster import Cluster, close_quietly, limit_wait
from mnemolog.workers.log.kafka.internals.members import get_broker_error
from mnemolog.workers.log.kafka.records import ProducedRecord

_FENCES = (ProducerFenced, InvalidProducerEpoch, InvalidProducerIdMapping, InvalidTxnState)
_REFUSALS = (KafkaError, IllegalOperation, AssertionError)
"""Errors raised by a failed transaction. aiokafka raises the non-Kafka ones if the producer had already failed."""
_OPENING_TIMEOUT_SECONDS = 40.0
"""The timeout for opening the producer. It is long enough for the broker to abort a dead producer's transaction."""
_TIMEOUT_MS = 30_000
"""Milliseconds after which the broker aborts the transaction of a dead producer. Readers wait until then."""
_MAX_TIMEOUT_MS = 480_000
"""The largest transaction timeout. It must stay below the brokers' transaction.max.timeout.ms (15 minutes)."""
_PATIENCE_FACTOR = 4
"""Give up on a commit after this many transaction timeouts. A working broker would have aborted it long before."""


class Writer:
    """Commits the transactions of one partition."""

    def __init__(self, cluster: Cluster, partition: int, previous: Writer | None = None) -> None:
        """`previous` is the writer that this one replaces. Call `open` to connect."""
        self._cluster = cluster
        self._partition = partition
        self._producer: AIOKafkaProducer | None = None
        self._timeout_ms: int = previous.next_timeout_ms if previous else _TIMEOUT_MS
        self.next_timeout_ms: int = _TIMEOUT_MS
        """The transaction timeout for the writer that replaces this one.

        It doubles if a single command times out, since that batch cannot be made smaller.
        """

    async def open(self) -> None:
        """Connect, and fence the previous sequencer. Raises Unavailable."""
        producer = self._cluster.producer(
            transactional_id=self._cluster.transactional_id(self._partition),
            transaction_timeout_ms=self._timeout_ms,
        )

        try:
            async with asyncio.timeout(_OPENING_TIMEOUT_SECONDS):
                await producer.start()
        except BaseException as error:
            await close_quietly(producer.stop)
            # Without this timeout, the client would search for a coordinator forever.
            if isinstance(error, TimeoutError):
                message = (
                    f"cannot take over partition {self._partition}: Kafka has returned no transaction coordinator "
                    f"for {_OPENING_TIMEOUT_SECONDS:.0f} s. Does the topic __transaction_state exist, "
                    "with a leader for each partition? With fewer than three brokers, "
                    "lower transaction.state.log.replication.factor"
                )
                raise Unavailable(message) from error
            if isinstance(error, KafkaError):
                message = f"cannot take over partition {self._partition}: {error!r}"
                raise Unavailable(message) from error
            raise

        self._producer = producer

    async def close(self) -> None:
        """Close the producer. An open transaction is aborted by the broker or by the next owner."""
        producer = self._producer
        self._producer = None
        if producer is not None:
            await close_quietly(producer.stop)

    async def commit(
        self, records: Mapping[str, Sequence[ProducedRecord]], check: Callable[[int], Awaitable[None]] | None = None
    ) -> Mapping[str, int]:
        """Commit records as one transaction and return the offset after the last record of each topic.

        1. Pack the records into batches first.
        2. Begin the transaction, send everything, and wait for every acknowledgement. Then call `check` with the offset
           of the first fact. It may raise Unavailable to prevent the commit.
        3. Commit. On any error, abort the transaction, close the producer, and raise Fenced or Unavailable.
           Cancellation is always propagated unchanged, because a rebalance may be waiting for it.
        """
        producer = self._producer
        if producer is None:
            message = (
                f"this process is not the sequencer of partition {self._partition}, or its last transaction failed"
            )
            raise Fenced(message)

        batches = [(topic, batch) for topic, part in records.items() for batch in _pack_batches(producer, part)]
        started = time.monotonic()
        try:
            async with limit_wait(_PATIENCE_FACTOR * self._timeout_ms / 1_000, "commit"):
                await producer.begin_transaction()
                ends = await self._send(producer, batches)
                if check:
                    await check(ends[FACTS] - len(records[FACTS]))
                await producer.commit_transaction()
        except BaseException as error:
            if (time.monotonic() - started) * 1_000 > self._timeout_ms and len(records.get(OUTCOMES, ())) == 1:
                self.next_timeout_ms = min(2 * self._timeout_ms, _MAX_TIMEOUT_MS)
            broker_error = get_broker_error(producer)
            # The shield lets the abort and the close finish even if this task is cancelled meanwhile.
            await asyncio.shield(self._give_up(producer))

            if not isinstance(error, Exception):
                raise
            if _is_fenced(error) or _is_fenced(broker_error):
                message = f"another process is now the sequencer of partition {self._partition}"
                raise Fenced(message) from (broker_error or error)
            if isinstance(error, _REFUSALS):
                message = f"a transaction on partition {self._partition} failed: {error!r}"
                raise Unavailable(message) from (broker_error or error)
            raise

        return ends

    async def _send(self, producer: AIOKafkaProducer, batches: Sequence[tuple[str, BatchBuilder]]) -> Mapping[str, int]:
        """Send all batches and wait for the acknowledgements. Return the offset after each topic's last record.

        Raises the first error of a delivery, or Unavailable if the broker returns no offset.
        """
        ends: dict[str, int] = {}
        deliveries: list[asyncio.Future[RecordMetadata]] = []
        try:
            for topic, batch in batches:
                deliveries.append(
                    await producer.send_batch(batch, self._cluster.topic(topic), partition=self._partition)
                )
        except _REFUSALS as error:
            # The producer has already failed, so check the responses to earlier batches for the original error.
            answers = [a for a in await asyncio.gather(*deliveries, return_exceptions=True) if isinstance(a, Exception)]
            if answers:
                raise answers[0] from error
            raise

        answers = await asyncio.gather(*deliveries, return_exceptions=True)
        for (topic, batch), answer in zip(batches, answers, strict=True):
            if isinstance(answer, BaseException):
                raise answer
            if answer.offset < 0:  # A retried batch was written, but the broker no longer knows its offset.
                message = f"partition {self._partition} returned no offset for a batch"
                raise Unavailable(message)
            ends[topic] = answer.offset + batch.record_count()
        return ends

    async def _give_up(self, producer: AIOKafkaProducer) -> None:
        self._producer = None
        await close_quietly(producer.abort_transaction)
        await close_quietly(producer.stop)
        get_broker_error(producer)  # Retrieve the error, or asyncio would log it later.


def _is_fenced(error: BaseException | None) -> bool:
    """Return whether the broker has fenced the producer. The client may have wrapped that error."""
    while error is not None and not isinstance(error, _FENCES):
        error = error.__cause__
    return error is not None


def _pack_batches(producer: AIOKafkaProducer, records: Sequence[ProducedRecord]) -> list[BatchBuilder]:
    """Pack records into batches, in order. A single large record may exceed the normal size of a batch."""
    batches: list[BatchBuilder] = []
    for key, value, headers in records:
        if batches and batches[-1].append(timestamp=None, key=key, value=value, headers=headers) is not None:
            continue
        batches.append(producer.create_batch())
        batches[-1].append(timestamp=None, key=key, value=value, headers=headers)
    return batches

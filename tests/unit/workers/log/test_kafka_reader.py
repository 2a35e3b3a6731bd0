"""Tests for reading an offset that Kafka has already deleted."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace
from typing import Any

import pytest
from aiokafka import TopicPartition
from aiokafka.errors import KafkaError, KafkaTimeoutError, OffsetOutOfRangeError

from mnemolog.domain.values.errors import Unavailable
from mnemolog.workers.log.kafka.cluster import Cluster
from mnemolog.workers.log.kafka.reader import PartitionReader

pytestmark = pytest.mark.unit


class Consumer:
    """A consumer of a topic that begins at offset 99. Every fetch is out of range."""

    def __init__(self, error: KafkaError | None) -> None:
        """`error` is raised when the first offset is looked up."""
        self._error = error
        self._fetcher = SimpleNamespace()

    def seek(self, *_: object) -> None:
        """Do nothing."""

    def resume(self, *_: object) -> None:
        """Do nothing."""

    def pause(self, *_: object) -> None:
        """Do nothing."""

    def last_poll_timestamp(self, _: object) -> int:
        """Return a constant."""
        return 1

    async def getmany(self, *_: object, **__: object) -> Any:
        """Fail as if the offset had been deleted."""
        raise OffsetOutOfRangeError({})

    async def beginning_offsets(self, partitions: list[TopicPartition]) -> dict[TopicPartition, int]:
        if self._error is not None:
            raise self._error
        return dict.fromkeys(partitions, 99)


@pytest.mark.parametrize("error", [KafkaTimeoutError("its leader is moving"), None])
def test_a_failure_after_an_out_of_range_read_raises_unavailable(error: KafkaError | None) -> None:
    """The lookup of the first offset may fail, or that offset may be deleted too. Both errors can be retried."""

    async def story() -> None:
        reader = PartitionReader(Cluster("nowhere:1"), "memory.commands", 0)
        reader._consumer = Consumer(error)
        with pytest.raises(Unavailable, match="partition 0 cannot be read"):
            await reader.read(5, 10)

    asyncio.run(story())


def test_deleted_facts_are_never_skipped_silently() -> None:
    """The error names the setting that lets the operator accept this loss."""
    reader = PartitionReader(Cluster("nowhere:1", skipped=frozenset({(0, 50)})), "memory.facts", 0)
    reader._consumer = Consumer(None)
    with pytest.raises(Unavailable, match=r"deleted offsets 0 to 98 .* MNEMOLOG_SKIP_FACTS=0@98"):
        asyncio.run(reader.read(5, 10))

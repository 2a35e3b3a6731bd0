"""Reading a topic of Kafka that has lost what was to be read, while its broker is in trouble."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace
from typing import Any

import pytest
from aiokafka import TopicPartition
from aiokafka.errors import KafkaError, KafkaTimeoutError, OffsetOutOfRangeError

from mnemolog.domain.values.errors import Unavailable
from mnemolog.workers.log.kafka_cluster import Cluster
from mnemolog.workers.log.kafka_reader import PartitionReader

pytestmark = pytest.mark.unit


class Consumer:
    """Stands for a client whose every read is out of range, and that may not be told where the topic begins."""

    def __init__(self, trouble: KafkaError | None) -> None:
        """Take what is answered when it asks."""
        self._trouble = trouble
        self._fetcher = SimpleNamespace()

    def seek(self, *_: object) -> None:
        """Go anywhere."""

    def resume(self, *_: object) -> None:
        """Go on."""

    def pause(self, *_: object) -> None:
        """Hold on."""

    def last_poll_timestamp(self, _: object) -> int:
        """Return no time in particular."""
        return 1

    async def getmany(self, *_: object, **__: object) -> Any:
        """Tell that what was asked for is not there."""
        raise OffsetOutOfRangeError({})

    async def beginning_offsets(self, asked: list[TopicPartition]) -> dict[TopicPartition, int]:
        """Return an offset behind any that was asked for, or the trouble."""
        if self._trouble is not None:
            raise self._trouble
        return dict.fromkeys(asked, 99)


@pytest.mark.parametrize("trouble", [KafkaTimeoutError("its leader is moving"), None])
def test_a_failure_after_an_out_of_range_read_raises_unavailable(trouble: KafkaError | None) -> None:
    """The broker does not say where the topic begins, or has passed that too by then: neither ends a worker."""

    async def story() -> None:
        reader = PartitionReader(Cluster("nowhere:1"), "memory.commands", 0)
        reader._consumer = Consumer(trouble)
        with pytest.raises(Unavailable, match="partition 0 cannot be read"):
            await reader.read(5, 10)

    asyncio.run(story())


def test_deleted_facts_are_not_passed_over() -> None:
    """The error names the setting that accepts exactly this loss."""
    reader = PartitionReader(Cluster("nowhere:1", skipped=frozenset({(0, 50)})), "memory.facts", 0)
    reader._consumer = Consumer(None)
    with pytest.raises(Unavailable, match=r"deleted the offsets 0 to 98 .* MNEMOLOG_SKIP_FACTS=0@98"):
        asyncio.run(reader.read(5, 10))

"""A partition's reader returns whole pages without duplicates, however the broker splits or fails its fetches."""

from itertools import count
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest
from aiokafka.errors import KafkaError

from mnemolog.domain.values.errors import Unavailable
from mnemolog.workers.log.kafka import reader as kafka_reader
from mnemolog.workers.log.kafka.cluster import Cluster
from mnemolog.workers.log.kafka.reader import PartitionReader
from tests.support.system.sequencers import story

pytestmark = pytest.mark.unit

POLL_MS = 40


class Consumer:
    """A consumer of one committed transaction. Its records are at offsets 0 to 5, and its marker is at 6."""

    def __init__(self, records_per_fetch=6):
        self.is_failing = False
        self.timeouts = []
        self._records_per_fetch = records_per_fetch
        self._position = 0
        self._fetcher = SimpleNamespace()

    def seek(self, _, offset):
        self._position = offset

    def pause(self, _):
        """Do nothing."""

    resume = pause

    def last_poll_timestamp(self, _):
        return len(self.timeouts)

    def highwater(self, _):
        return 7

    last_stable_offset = highwater

    async def position(self, _):
        return self._position

    async def getmany(self, partition, timeout_ms):
        if self.is_failing:
            raise KafkaError
        self.timeouts.append(timeout_ms)
        offsets = range(self._position, 6)[: self._records_per_fetch]
        self._position = 7 if offsets.stop >= 6 else offsets.stop
        return {partition: [SimpleNamespace(offset=offset, value=b"{}") for offset in offsets]} if offsets else {}


def open_reader(consumer):
    reader = PartitionReader(Cluster("unused", poll=POLL_MS / 1_000), "memory.facts", 0)
    reader._consumer = consumer
    return reader


async def read_offsets(reader, start, limit):
    return [record.offset for record in await reader.read(start, limit)]


@story
async def test_a_transaction_that_needs_several_fetches_is_returned_whole():
    assert await read_offsets(open_reader(Consumer(records_per_fetch=2)), 0, 10) == [0, 1, 2, 3, 4, 5]


@story
async def test_no_record_is_returned_twice_after_a_failed_fetch():
    """The failed read has moved the consumer, so its position no longer follows the cached records."""
    consumer = Consumer()
    reader = open_reader(consumer)
    assert await read_offsets(reader, 0, 2) == [0, 1]

    consumer.is_failing = True
    with pytest.raises(Unavailable):
        await reader.read(0, 2)
    consumer.is_failing = False

    assert await read_offsets(reader, 2, 2) == [2, 3]
    assert await read_offsets(reader, 4, 10) == [4, 5]


@story
async def test_a_reader_does_not_poll_for_a_marker_that_it_has_passed():
    consumer = Consumer()
    reader = open_reader(consumer)
    await reader.read(0, 10)
    assert reader.pass_markers(6) == 7

    assert not await reader.read(7, 10)
    assert set(consumer.timeouts) == {POLL_MS}


@pytest.mark.parametrize(("limit", "offset"), [(2, 2), (2, 6), (10, 3)])
@story
async def test_passing_markers_never_skips_records(limit, offset):
    reader = open_reader(Consumer())
    assert reader.pass_markers(offset) == offset
    await reader.read(0, limit)
    assert reader.pass_markers(offset) == offset


@story
async def test_guarantee_5_a_read_that_cannot_reach_the_known_end_raises_unavailable(monkeypatch):
    monkeypatch.setattr(kafka_reader, "time", SimpleNamespace(monotonic=iter(range(0, 1_000, 5)).__next__))
    with pytest.raises(Unavailable, match="has not responded for 30 s"):
        await open_reader(Consumer()).read(0, 10, known_end=8)


@story
async def test_a_slow_broker_is_not_mistaken_for_the_end_while_a_marker_is_due(monkeypatch):
    """The consumer still reports the end from an earlier answer, but the broker has a newer record."""
    monkeypatch.setattr(kafka_reader, "time", SimpleNamespace(monotonic=lambda: 0.0))
    consumer = Consumer()
    reader = open_reader(consumer)
    await reader.read(0, 2)

    consumer.getmany = AsyncMock(side_effect=[{}, {reader._tp: [SimpleNamespace(offset=7, value=b"{}")]}])
    assert await read_offsets(reader, 7, 1) == [7]


@story
async def test_an_answer_to_an_earlier_fetch_is_not_mistaken_for_the_end(monkeypatch):
    """An empty answer that arrives before a whole poll has passed may predate the record."""
    monkeypatch.setattr(kafka_reader, "time", SimpleNamespace(monotonic=lambda: 0.0))
    consumer = Consumer()
    reader = open_reader(consumer)

    consumer.last_poll_timestamp = Mock(side_effect=count())
    consumer.getmany = AsyncMock(side_effect=[{}, {reader._tp: [SimpleNamespace(offset=7, value=b"{}")]}])
    assert await read_offsets(reader, 7, 1) == [7]


@story
async def test_records_are_returned_as_soon_as_their_marker_has_arrived(monkeypatch):
    monkeypatch.setattr(kafka_reader, "time", SimpleNamespace(monotonic=lambda: 0.0))
    consumer = Consumer()
    reader = open_reader(consumer)

    consumer.position = AsyncMock(side_effect=[6, 7])
    assert await read_offsets(reader, 5, 10) == [5]
    assert len(consumer.timeouts) == 2


@story
async def test_the_high_watermark_includes_the_records_of_an_open_transaction():
    assert open_reader(None).high_watermark == 0

    consumer = Consumer()
    consumer.highwater = lambda _: 9
    reader = open_reader(consumer)
    await reader.read(0, 10)
    assert reader.high_watermark == 9

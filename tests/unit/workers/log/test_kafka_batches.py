"""A header's name that is not UTF-8 costs no other record of its batch, and an empty control batch stops no reader."""

import pytest
from aiokafka import TopicPartition
from aiokafka.consumer.fetcher import READ_COMMITTED, PartitionRecords
from aiokafka.record.default_records import _DefaultRecordBatchBuilderPy
from aiokafka.record.util import calc_crc32c

from mnemolog.domain.values.records import UNREADABLE_HEADER
from mnemolog.workers.log.kafka_batches import TolerantRecords

pytestmark = pytest.mark.unit


class RawName(str):
    __slots__ = ()

    def encode(self, *_):
        return b"\xff"


@pytest.mark.parametrize("codec", [0, 1])
def test_all_records_are_read(codec):
    batches = []
    for names in (["größe"], ["before", RawName(), "after"]):
        builder = _DefaultRecordBatchBuilderPy(2, codec, 0, -1, -1, -1, 1 << 20)
        for offset, name in enumerate(names):
            builder.append(offset, 1, None, b"v" * 500, [(name, b"\xfe")])
        batches.append(bytes(builder.build()))
    fetched, read = TolerantRecords(b"".join(batches)), []
    while fetched.has_next():
        read += {record.offset: (record.value, *record.headers) for record in fetched.next_batch()}.values()
    assert read == [(b"v" * 500, (name, b"\xfe")) for name in ("größe", "before", UNREADABLE_HEADER, "after")]


def build_batch(offset, keys, *, is_control=False):
    """Return a batch of one producer's transaction."""
    builder = _DefaultRecordBatchBuilderPy(2, 0, 1, 7, 0, 0, 1 << 20)
    for number, key in enumerate(keys):
        builder.append(number, 1, key, b"v", [])
    batch = builder.build()
    batch[:8] = offset.to_bytes(8)
    batch[22] |= 0x20 * is_control
    batch[17:21] = calc_crc32c(bytes(batch[21:])).to_bytes(4)
    return bytes(batch)


def test_an_empty_control_batch_is_passed_over():
    """The cleaner leaves such a batch. Real markers still end an aborted transaction."""
    abort_marker = bytes(4)
    batches = [
        build_batch(0, [], is_control=True),
        build_batch(1, [b"aborted"]),
        build_batch(2, [abort_marker], is_control=True),
        build_batch(3, [b"committed"]),
        build_batch(4, [], is_control=True),
    ]
    fetched = TolerantRecords(b"".join(batches))
    records = PartitionRecords(TopicPartition("facts", 0), fetched, [(7, 1)], 0, None, None, True, READ_COMMITTED)
    assert [record.key for record in records] == [b"committed"]
    assert records.next_fetch_offset == 5

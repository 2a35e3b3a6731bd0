"""A header name that is not UTF-8 loses no other record in its batch, and an empty control batch stops no reader."""

import pytest
from aiokafka import TopicPartition
from aiokafka.consumer.fetcher import READ_COMMITTED, PartitionRecords
from aiokafka.record.default_records import _DefaultRecordBatchBuilderPy
from aiokafka.record.util import calc_crc32c

from mnemolog.domain.values.records import UNREADABLE_HEADER
from mnemolog.workers.log.kafka.internals.batches import TolerantRecords

pytestmark = pytest.mark.unit
PRODUCER_ID = 7


class RawName(str):
    __slots__ = ()

    def encode(self, *_):
        return b"\xff"


@pytest.mark.parametrize("codec", [0, 1], ids=["plain", "gzip"])
def test_a_header_name_that_is_not_utf8_loses_no_record(codec):
    batches = []
    for names in (["größe"], ["before", RawName(), "after"]):
        builder = _DefaultRecordBatchBuilderPy(
            magic=2,
            compression_type=codec,
            is_transactional=0,
            producer_id=-1,
            producer_epoch=-1,
            base_sequence=-1,
            batch_size=1 << 20,
        )
        for offset, name in enumerate(names):
            builder.append(offset, 1, None, b"v" * 500, [(name, b"\xfe")])
        batches.append(bytes(builder.build()))
    fetched, read = TolerantRecords(b"".join(batches)), []
    while fetched.has_next():
        read += {record.offset: (record.value, *record.headers) for record in fetched.next_batch()}.values()
    assert read == [(b"v" * 500, (name, b"\xfe")) for name in ("größe", "before", UNREADABLE_HEADER, "after")]


def build_batch(offset, keys, *, is_control=False):
    """Return a batch of one producer's transaction."""
    builder = _DefaultRecordBatchBuilderPy(
        magic=2,
        compression_type=0,
        is_transactional=1,
        producer_id=PRODUCER_ID,
        producer_epoch=0,
        base_sequence=0,
        batch_size=1 << 20,
    )
    for number, key in enumerate(keys):
        builder.append(number, 1, key, b"v", [])
    batch = builder.build()

    # The builder cannot set the header's base offset or its control flag. The checksum covers the flag.
    batch[:8] = offset.to_bytes(8)
    batch[22] |= 0x20 * is_control
    batch[17:21] = calc_crc32c(bytes(batch[21:])).to_bytes(4)
    return bytes(batch)


def test_an_empty_control_batch_is_skipped():
    """Kafka's log cleaner leaves empty control batches. Real markers must still end an aborted transaction."""
    abort_marker = bytes(4)
    batches = [
        build_batch(0, [], is_control=True),
        build_batch(1, [b"aborted"]),
        build_batch(2, [abort_marker], is_control=True),
        build_batch(3, [b"committed"]),
        build_batch(4, [], is_control=True),
    ]
    fetched = TolerantRecords(b"".join(batches))
    aborted = [(PRODUCER_ID, 1)]  # the first offset of the aborted transaction
    records = PartitionRecords(TopicPartition("facts", 0), fetched, aborted, 0, None, None, True, READ_COMMITTED)
    assert [record.key for record in records] == [b"committed"]
    assert records.next_fetch_offset == 5

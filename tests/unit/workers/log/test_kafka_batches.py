"""A header's name that is not UTF-8 costs no other record of its batch."""

import pytest
from aiokafka.record.default_records import _DefaultRecordBatchBuilderPy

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

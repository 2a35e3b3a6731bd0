"""How the second pass of an audit watches a log whose partitions end with a transaction marker, as Kafka's do."""

import asyncio
from types import SimpleNamespace

import pytest

from mnemolog.audit.past.rereading import Rereader
from mnemolog.domain.values.records import FactRecord

pytestmark = pytest.mark.unit
STREAM = "acme/memory/1"


class MarkedLog:
    def __init__(self):
        self.records = []
        self.read_count = 0

    def commit(self):
        headers = {"stream": STREAM, "ce_type": "memory.updated.v1"}
        self.records.append(FactRecord("key", headers, b"{}", 2 * len(self.records)))

    async def end(self, _partition):
        return 2 * len(self.records)

    async def facts(self, _partition, start, limit):
        self.read_count += 1
        return [record for record in self.records if record.offset >= start][:limit]


def test_catching_up_sees_each_new_fact_once_and_reads_nothing_while_the_log_is_idle():
    log, seen = MarkedLog(), []
    hiding = SimpleNamespace(first_ends={0: 0}, learn=lambda _: None)
    rereader = Rereader(log, hiding, {STREAM}, on_new_fact=seen.append)

    for _ in range(2):
        log.commit()
        asyncio.run(rereader.catch_up(0))
    assert seen == log.records

    log.read_count = 0
    asyncio.run(rereader.catch_up(0))
    assert log.read_count == 0

"""The routers in one process share a single read of the fact log's end offsets."""

import asyncio
import time
from unittest.mock import patch

import pytest

from mnemolog.domain.values.records import START, Transaction
from mnemolog.workers.inbox.arrivals import Arrivals
from tests.support.doubles.log import MemoryLog
from tests.support.store_story import story

pytestmark = pytest.mark.unit


@story
async def test_routers_that_start_together_read_each_partition_only_once():
    """64 routers read each of 8 partitions once. A later router gets fresh positions."""
    log = MemoryLog(lambda: 0, partitions=8)
    arrivals, opened_at = Arrivals(log, 8), time.monotonic()
    with patch.object(log, "end", wraps=log.end) as end:
        await asyncio.gather(*(arrivals.read(opened_at) for _ in range(64)))
    assert end.call_count == 8
    await log.take(3)
    await log.commit(3, Transaction(START, "", control=True, inbox_positions="0123abcd/0@5@9"))
    assert [str(positions) for positions in await arrivals.read(time.monotonic())][2:5] == ["", "0123abcd/0@5@9", ""]

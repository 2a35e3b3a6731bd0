"""An audit reads a partition only up to the end offset that it saw when it began."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence

import pytest

from mnemolog.audit.log_reader import pages
from mnemolog.domain.values.records import FactRecord
from tests.support.doubles.log import MemoryLog

pytestmark = pytest.mark.unit


class Busy(MemoryLog):
    """A log that grows with each read and ends with an invisible transaction marker."""

    def __init__(self, there: int) -> None:
        super().__init__(lambda: 0)
        self.there = there

    async def end(self, partition: int) -> int:
        """Return the offset after the marker."""
        del partition
        return self.there + 1

    async def facts(self, partition: int, start: int, limit: int) -> Sequence[FactRecord]:
        """Return the existing facts, and append two new ones."""
        del partition
        found = [FactRecord(f"s@{n}", {}, b"{}", n) for n in range(start, min(self.there, start + min(limit, 3)))]
        self.there += 2
        return found


@pytest.mark.parametrize(
    ("start", "below", "wanted"), [(0, None, 8), (5, None, 8), (0, 4, 4), (0, 99, 8), (8, None, 8)]
)
def test_reading_stops_at_the_initial_end_offset(start: int, below: int | None, wanted: int) -> None:
    """A reader that waited for the log to go idle would never finish on a busy log."""

    async def read() -> list[int]:
        return [record.offset async for page in pages(Busy(7), 0, start, below) for record in page]

    assert asyncio.run(read()) == list(range(start, wanted))


def test_progress_reaches_the_total_even_if_the_log_ends_with_a_transaction_marker():
    class Idle(Busy):
        async def facts(self, partition, start, limit):
            return await Busy(self.there).facts(partition, start, limit)

    async def read():
        return [page async for page in pages(Idle(3), 0, on_progress=lambda _, *counts: progress.append(counts))]

    progress = []
    asyncio.run(read())
    assert progress == [(3, 4), (4, 4)]

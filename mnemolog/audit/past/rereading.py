"""Reread facts in small batches, so that a long answer never has to fit in memory.

The first pass over the log builds an *outline*, which records the order of the answer and the location of each fact.
The second pass fetches those facts while the answer is being sent, which can take as long as the client likes. Data may
be erased in the meantime, so every batch is checked against the records appended since the first pass began.
"""

from __future__ import annotations

import asyncio
from bisect import bisect_right
from collections import defaultdict
from collections.abc import Callable, Container, Iterable, Iterator
from contextlib import AbstractAsyncContextManager
from typing import NamedTuple, TypeVar

from mnemolog.audit.fact_index import read_at
from mnemolog.audit.log_reader import Facts, pages
from mnemolog.audit.past.being_erased import HidingReader
from mnemolog.domain.codec import decode_fact
from mnemolog.domain.values.errors import Unavailable
from mnemolog.domain.values.fact import Fact
from mnemolog.domain.values.records import FactRecord, is_erasure
from mnemolog.domain.values.streams import kind_of

BATCH_BYTES = 512 << 10
"""The approximate size of the facts in a batch. Parsed JSON can take ten times as much memory."""
_ITEM_BYTES = 500
"""Added to a batch's size for each item, so that a batch of tiny facts stays small, too."""
_PARENT_KINDS = {"owner", "space"}
"""The kinds of stream whose erasure hides other streams."""
_Item = TypeVar("_Item")

OpenFacts = Callable[[], AbstractAsyncContextManager[Facts]]
"""Opens the log for one query, on the running event loop."""


class Location(NamedTuple):
    """A fact's location in the log, and the size of its value in bytes."""

    partition: int
    offset: int
    size: int


def locate(partition: int, record: FactRecord) -> Location:
    """Return the location of a record."""
    return Location(partition, record.offset, len(record.value or b""))


def split_batches(
    items: Iterable[_Item], list_locations: Callable[[_Item], Iterable[Location]]
) -> Iterator[tuple[list[_Item], set[Location]]]:
    """Yield consecutive batches of items, each with the locations of the facts that its items need."""
    batch: list[_Item] = []
    locations: set[Location] = set()
    size = 0
    for item in items:
        new_locations = set(list_locations(item)) - locations
        batch.append(item)
        locations |= new_locations
        size += _ITEM_BYTES + sum(location.size for location in new_locations)
        if size >= BATCH_BYTES:
            yield batch, locations
            batch, locations, size = [], set(), 0
    if batch:
        yield batch, locations


def make_missing_fact_error() -> Unavailable:
    """Return the error for a fact that disappeared between the two passes without being erased."""
    return Unavailable("a fact disappeared from the log while it was being read; try again")


class Rereader:
    """Reads facts by location, and watches the log for erasures that affect the answer."""

    def __init__(
        self,
        log: Facts,
        hiding: HidingReader,
        streams: Container[str],
        on_erasure: Callable[[Fact], None] = lambda _: None,
        on_new_fact: Callable[[FactRecord], None] = lambda _: None,
    ) -> None:
        """`hiding` is the reader from the first pass, and is kept up to date. New facts are passed to the callbacks."""
        self._log = log
        self._hiding = hiding
        self._streams = streams
        self._on_erasure = on_erasure
        self._on_new_fact = on_new_fact
        self._next_offsets = dict(hiding.first_ends)

    async def read(self, locations: Iterable[Location]) -> dict[Location, FactRecord]:
        """Return the records that still exist, in the log's order. Kafka may also return some that were erased."""
        locations_by_partition: dict[int, dict[int, Location]] = defaultdict(dict)
        for location in sorted(locations):
            locations_by_partition[location.partition][location.offset] = location

        records: dict[Location, FactRecord] = {}
        for partition, by_offset in locations_by_partition.items():
            offsets = list(by_offset)
            while offsets and (page := await read_at(self._log, partition, offsets)):
                records |= {by_offset[record.offset]: record for record in page if record.value is not None}
                offsets = offsets[bisect_right(offsets, page[-1].offset) :]

        # Catch up after reading, so that we see the erasure of any fact that was missing.
        for partition in locations_by_partition:
            await self.catch_up(partition)
        return records

    async def catch_up(self, partition: int) -> None:
        """Read the records that were appended to a partition since the last call, or since the first pass began."""
        end = await self._log.end(partition)
        if end <= self._next_offsets[partition]:
            return

        async for page in pages(self._log, partition, self._next_offsets[partition], end):
            self._next_offsets[partition] = page[-1].offset + 1
            for record in filter(self._is_relevant, page):
                self._hiding.learn([record])
                if is_erasure(record.headers["ce_type"]):
                    self._on_erasure(decode_fact(record, linked=False))
                else:
                    self._on_new_fact(record)
            await asyncio.sleep(0)  # SQLite never yields, so let other requests run.

        # Skip Kafka's last transaction marker. Reading it again would leave a fetch waiting at the broker, which would
        # delay the next batch.
        self._next_offsets[partition] = end

    def _is_relevant(self, record: FactRecord) -> bool:
        name = record.headers.get("stream")
        if record.value is None or name is None:
            return False
        return name in self._streams or kind_of(name) in _PARENT_KINDS

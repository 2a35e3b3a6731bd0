"""Decide where to read next in one partition of `memory.outcomes`, which has the outcomes of all publishers.

    offsets    oldest ........ [read] ........ [read] .......|.......... end
                                                   <- slowly  start ->

1. An outcome is written after its command. So its search starts at the timestamp that the broker gave the command.
2. Each record that is read is offered to all receipts, so every search skips the ranges that have been read.
3. Two brokers' clocks may differ. So while a search finds nothing, its start moves back at a fixed rate.

An *outcome* says whether a command was accepted. A *receipt* is the publisher's handle for a command that it has sent.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from weakref import WeakKeyDictionary

from mnemolog.producers.receipt import Receipt

_REWIND_RECORDS_PER_SECOND = 1_000
_NEARBY_MS = 200
"""So short a stretch is read through, which saves a busy publisher two requests for each outcome."""
_MAX_RANGES = 100
"""Beyond this, the oldest range is dropped. At worst it is read again, which has no effect."""


@dataclass(slots=True)
class _Search:
    """The offset at which one receipt's search began, and the time that it has waited, which moves that back."""

    start: int
    waited_seconds: float = 0.0


@dataclass(slots=True)
class _Lookup:
    """The offset of the time `first_ms`. From there, the records up to `last_ms` have been read."""

    offset: int
    first_ms: int
    last_ms: int


class OutcomePartition:
    """What has been read of a partition, and where the search for each receipt stands. Not thread-safe."""

    def __init__(self, oldest: int, fetch_offset: Callable[[int], int]) -> None:
        """Nothing before the offset `oldest` is read. `fetch_offset` asks the broker for the offset of a time in ms."""
        self._oldest = oldest
        self._fetch_offset = fetch_offset
        self._read: list[range] = []
        """The offsets that were read, as sorted ranges that do not touch."""
        self._searches: WeakKeyDictionary[Receipt, _Search] = WeakKeyDictionary()
        self._lookup: _Lookup | None = None

    def choose_offset(self, receipt: Receipt, sent_ms: int) -> int:
        """Return the first unread offset that may have a receipt's outcome."""
        if receipt not in self._searches:
            self._searches[receipt] = _Search(self._find_start(sent_ms))
        search = self._searches[receipt]

        offset = max(self._oldest, search.start - int(search.waited_seconds) * _REWIND_RECORDS_PER_SECOND)
        return self._skip_read(offset)

    def record_wait(self, receipt: Receipt, seconds: float) -> None:
        """Add to the time that was spent on a receipt's search."""
        if search := self._searches.get(receipt):
            search.waited_seconds += seconds

    def record_read(self, offsets: range, last_ms: int) -> None:
        """Record that these offsets have been read. `last_ms` is the timestamp of the last record."""
        merged: list[range] = []
        for read in sorted([*self._read, offsets], key=lambda read: read.start):
            if merged and read.start <= merged[-1].stop:
                merged[-1] = range(merged[-1].start, max(merged[-1].stop, read.stop))
            else:
                merged.append(read)
        if len(merged) > _MAX_RANGES:
            del merged[1 if offsets.start in merged[0] else 0]  # never the range that a search is extending
        self._read = merged

        # If all is read from the last lookup up to here, that lookup also serves the commands sent until `last_ms`.
        if self._lookup is not None and self._skip_read(self._lookup.offset) == offsets.stop:
            self._lookup.last_ms = max(self._lookup.last_ms, last_ms)

    def _find_start(self, sent_ms: int) -> int:
        """Return an offset at or before the first record of a time, reusing the last lookup if it is near enough."""
        if self._lookup is None or not self._lookup.first_ms <= sent_ms <= self._lookup.last_ms + _NEARBY_MS:
            self._lookup = _Lookup(max(self._oldest, self._fetch_offset(sent_ms)), sent_ms, sent_ms)
        return self._lookup.offset

    def _skip_read(self, offset: int) -> int:
        for read in self._read:
            if offset in read:
                return read.stop
        return offset

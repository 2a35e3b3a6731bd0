"""Choose where to read next in a partition of `memory.outcomes`, which all publishers share.

    offsets    oldest ........ [read] ........ [read] .......|.......... end
                                                   <- slowly  start ->

1. An outcome is written after its command. So its search starts at the timestamp that the broker gave the command.
2. Every record that is read is checked against all receipts, so searches skip ranges that were already read.
3. Broker clocks may differ, so the start of an unsuccessful search moves backwards at a fixed rate.

An *outcome* says whether a command was accepted. A *receipt* is the publisher's handle for a command that it has sent.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from weakref import WeakKeyDictionary

from mnemolog.producers.receipt import Receipt

_REWIND_RECORDS_PER_SECOND = 1_000
_NEARBY_MS = 200
"""Reading through a gap this short is cheaper than looking up an offset, which takes two requests."""
_MAX_RANGES = 100
"""The maximum number of ranges to remember. Forgetting the oldest is harmless, since it can be read again."""


@dataclass(slots=True)
class _Search:
    """The search for a receipt's outcome. The longer it takes, the further back it looks, to allow for clock skew."""

    start: int
    waited_seconds: float = 0.0


@dataclass(slots=True)
class _Lookup:
    """A cached timestamp-to-offset lookup, which can be reused for timestamps from `first_ms` to `last_ms`."""

    offset: int
    first_ms: int
    last_ms: int


class OutcomePartition:
    """Tracks which offsets of a partition have been read, and the search for each receipt. Not thread-safe."""

    def __init__(self, oldest: int, fetch_offset: Callable[[int], int]) -> None:
        """`oldest` is the lowest offset to read. `fetch_offset` asks the broker for the offset at a timestamp (ms)."""
        self._oldest = oldest
        self._fetch_offset = fetch_offset
        self._read: list[range] = []
        """The offsets read so far, as sorted, non-adjacent ranges."""
        self._searches: WeakKeyDictionary[Receipt, _Search] = WeakKeyDictionary()
        self._lookup: _Lookup | None = None

    def choose_offset(self, receipt: Receipt, sent_ms: int) -> int:
        """Return the first unread offset at which a receipt's outcome could be."""
        if receipt not in self._searches:
            self._searches[receipt] = _Search(self._find_start(sent_ms))
        search = self._searches[receipt]

        offset = max(self._oldest, search.start - int(search.waited_seconds) * _REWIND_RECORDS_PER_SECOND)
        return self._skip_read(offset)

    def record_wait(self, receipt: Receipt, seconds: float) -> None:
        """Record more time spent searching for a receipt's outcome."""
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
            del merged[1 if offsets.start in merged[0] else 0]  # keep the range that is being extended
        self._read = merged

        # If no records were skipped since the last offset lookup, that lookup is also valid for commands sent up to
        # `last_ms`.
        if self._lookup is not None and self._skip_read(self._lookup.offset) == offsets.stop:
            self._lookup.last_ms = max(self._lookup.last_ms, last_ms)

    def _find_start(self, sent_ms: int) -> int:
        """Return an offset from which to search for records written since `sent_ms`. A nearby lookup is reused."""
        if self._lookup is None or not self._lookup.first_ms <= sent_ms <= self._lookup.last_ms + _NEARBY_MS:
            self._lookup = _Lookup(max(self._oldest, self._fetch_offset(sent_ms)), sent_ms, sent_ms)
        return self._lookup.offset

    def _skip_read(self, offset: int) -> int:
        for read in self._read:
            if offset in read:
                return read.stop
        return offset

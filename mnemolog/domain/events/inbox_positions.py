"""Track the inbox offsets that a log partition has received, so that no record is applied twice (ADR 0035).

1. Routers forward the records of an inbox partition in order and without gaps, so a position also covers all earlier
   records.
2. A recreated inbox reuses offsets with later timestamps, so a position never covers a record newer than itself.
3. A notice is a position without a timestamp. It covers records whose commands arrived without a position.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import NamedTuple, Self

from mnemolog.domain.values.times import SECOND

POSITION_HEADER = "inbox-position"
"""The command header that holds the inbox position."""
# `<inbox>/<partition>@<offset>@<time>`, such as `9f2c41d0/3@1207@1795004800123000`.
_POSITION = re.compile(r"([0-9a-f]{8})/([0-9]{1,4})@([0-9]{1,19})@([0-9]{1,19})")
_MAX_PARTITIONS = 4_096
"""Any producer can write the header, so partition numbers are capped to ensure that all positions fit in one record."""
_CLOCK_SKEW = 60 * SECOND
"""How far the inbox broker's clock may be ahead of the command broker's."""


class InboxPosition(NamedTuple):
    """The position of a record in the inbox. `inbox` identifies the cluster and topic.

    `time` is in µs, and is 0 for a notice.
    """

    inbox: str
    partition: int
    offset: int
    time: int = 0

    def __str__(self) -> str:
        return f"{self.inbox}/{self.partition}@{self.offset}@{self.time}"

    @classmethod
    def parse(cls, text: str) -> Self | None:
        """Parse a position, or return None if it is invalid."""
        match = _POSITION.fullmatch(text)
        if match is None or int(match[2]) >= _MAX_PARTITIONS:
            return None
        return cls(match[1], int(match[2]), int(match[3]), int(match[4]))


class InboxPositions:
    """The furthest position in each inbox partition."""

    def __init__(self, *texts: str) -> None:
        """Parse control record headers, keeping the newest position for each partition."""
        positions = filter(None, (InboxPosition.parse(word) for text in texts for word in text.split()))
        self._furthest = {position.partition: position for position in sort_by_age(positions)}

    def __str__(self) -> str:
        """Format the positions for a control record, or return "" if there are none."""
        return " ".join(str(position) for _, position in sorted(self._furthest.items()))

    def find(self, inbox: str, partition: int) -> InboxPosition | None:
        """Return the furthest position in an inbox partition."""
        furthest = self._furthest.get(partition)
        return furthest if furthest and furthest.inbox == inbox else None

    def includes(self, inbox: str) -> bool:
        """Return whether any record has arrived from this inbox."""
        return any(position.inbox == inbox for position in self._furthest.values())

    def covers(self, position: InboxPosition) -> bool:
        """Return whether the record at this position has already arrived."""
        furthest = self.find(position.inbox, position.partition)
        return furthest is not None and position.offset <= furthest.offset and position.time <= furthest.time

    def advance(self, position: InboxPosition, arrived_at: int) -> None:
        """Record a command's position. `arrived_at` is its log timestamp (µs)."""
        if self.covers(position):
            return

        # Fall back to the command's timestamp if the position has none. Cap it, so that future records are not treated
        # as duplicates.
        time = min(position.time or arrived_at, arrived_at + _CLOCK_SKEW)
        # Never move the timestamp backwards, even if the broker's clock does.
        furthest = self.find(position.inbox, position.partition)
        self._furthest[position.partition] = position._replace(time=max(time, furthest.time) if furthest else time)


def sort_by_age(positions: Iterable[InboxPosition]) -> list[InboxPosition]:
    """Sort positions, oldest first."""
    return sorted(positions, key=lambda position: (position.time, position.offset))

"""The inbox offsets that a log partition has received, so that no inbox record counts twice (ADR 0035).

1. Routers forward the records of an inbox partition in order and without gaps. So a position also covers all earlier
   records.
2. A recreated inbox reuses offsets, but with later timestamps. So a position covers no record with a later timestamp
   than its own.
3. A notice is a position without a timestamp. It stands for records whose commands arrived without a position.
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
"""A cap on partition numbers: any producer may write the header, and all positions must fit into one record."""
_CLOCK_SKEW = 60 * SECOND
"""How far the clock of the inbox's broker may be ahead of the commands' broker."""


class InboxPosition(NamedTuple):
    """The position of an inbox record. `inbox` identifies cluster and topic; `time` is in µs, and 0 in a notice."""

    inbox: str
    partition: int
    offset: int
    time: int = 0

    def __str__(self) -> str:
        """Return the text for a header."""
        return f"{self.inbox}/{self.partition}@{self.offset}@{self.time}"

    @classmethod
    def parse(cls, text: str) -> Self | None:
        """Parse a position; return None if the text is invalid."""
        match = _POSITION.fullmatch(text)
        if match is None or int(match[2]) >= _MAX_PARTITIONS:
            return None
        return cls(match[1], int(match[2]), int(match[3]), int(match[4]))


class InboxPositions:
    """The furthest position of each partition of the inbox."""

    def __init__(self, *texts: str) -> None:
        """Parse the headers of control records. For each partition, the newest position wins."""
        positions = filter(None, (InboxPosition.parse(word) for text in texts for word in text.split()))
        self._furthest = {position.partition: position for position in sort_by_age(positions)}

    def __str__(self) -> str:
        """Return the text for the control record, which is empty without positions."""
        return " ".join(str(position) for _, position in sorted(self._furthest.items()))

    def find(self, inbox: str, partition: int) -> InboxPosition | None:
        """Return the furthest position of a partition of this inbox."""
        furthest = self._furthest.get(partition)
        return furthest if furthest and furthest.inbox == inbox else None

    def includes(self, inbox: str) -> bool:
        """Tell whether any record of this inbox has arrived."""
        return any(position.inbox == inbox for position in self._furthest.values())

    def covers(self, position: InboxPosition) -> bool:
        """Tell whether the record at this position has already arrived."""
        furthest = self.find(position.inbox, position.partition)
        return furthest is not None and position.offset <= furthest.offset and position.time <= furthest.time

    def advance(self, position: InboxPosition, arrived_at: int) -> None:
        """Record the position of a command, to which the log gave the timestamp `arrived_at` (µs)."""
        if self.covers(position):
            return

        # A notice gets the command's timestamp. No position may lie far ahead, or it would cover future records.
        time = min(position.time or arrived_at, arrived_at + _CLOCK_SKEW)
        # A broker's clock may go back, and the earlier records must stay covered.
        furthest = self.find(position.inbox, position.partition)
        self._furthest[position.partition] = position._replace(time=max(time, furthest.time) if furthest else time)


def sort_by_age(positions: Iterable[InboxPosition]) -> list[InboxPosition]:
    """Return positions with the newest last."""
    return sorted(positions, key=lambda position: (position.time, position.offset))

"""How far the inbox has reached a partition of the log, so that no record of it counts twice (ADR 0035).

1. Routers send the records of an inbox partition in their order, and leave none out. So a position covers all earlier
   records, too.
2. An inbox that was made again uses offsets again, but with later times. A position covers no record after its time.
3. A notice is a position without a time. It tells of records whose commands came without a position.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import NamedTuple, Self

from mnemolog.domain.values.times import SECOND

POSITION_HEADER = "inbox-position"
"""The header of a command that has its position."""
_POSITION = re.compile(r"([0-9a-f]{8})/([0-9]{1,4})@([0-9]{1,19})@([0-9]{1,19})")
_MAX_PARTITIONS = 4_096
"""Anybody may write the header, and all positions must fit into one record."""
_CLOCK_SKEW = 60 * SECOND
"""How far the clock of the inbox's broker may be ahead of the commands' broker."""


class InboxPosition(NamedTuple):
    """A record of the inbox. `inbox` identifies cluster and topic; `time` is in µs, and 0 in a notice."""

    inbox: str
    partition: int
    offset: int
    time: int = 0

    def __str__(self) -> str:
        """Return the text for a header."""
        return f"{self.inbox}/{self.partition}@{self.offset}@{self.time}"

    @classmethod
    def parse(cls, text: str) -> Self | None:
        """Return the position in a text, or None if it has none."""
        match = _POSITION.fullmatch(text)
        if match is None or int(match[2]) >= _MAX_PARTITIONS:
            return None
        return cls(match[1], int(match[2]), int(match[3]), int(match[4]))


class InboxPositions:
    """The furthest position of each partition of the inbox."""

    def __init__(self, *texts: str) -> None:
        """Read the headers of control records. Of several positions of one partition, the newest counts."""
        positions = filter(None, (InboxPosition.parse(word) for text in texts for word in text.split()))
        self._furthest = {position.partition: position for position in sort_by_age(positions)}

    def __str__(self) -> str:
        """Return the text for the control record, which is empty without positions."""
        return " ".join(str(position) for _, position in sorted(self._furthest.items()))

    def find(self, inbox: str, partition: int) -> InboxPosition | None:
        """Return the furthest position of a partition of this inbox."""
        furthest = self._furthest.get(partition)
        return furthest if furthest and furthest.inbox == inbox else None

    def covers(self, position: InboxPosition) -> bool:
        """Tell whether a record has arrived before."""
        furthest = self.find(position.inbox, position.partition)
        return furthest is not None and position.offset <= furthest.offset and position.time <= furthest.time

    def advance(self, position: InboxPosition, arrived_at: int) -> None:
        """Take the position of a command, which the log has dated `arrived_at` (µs)."""
        if self.covers(position):
            return
        time = min(position.time or arrived_at, arrived_at + _CLOCK_SKEW)
        # A broker's clock may go back, and the earlier records must stay covered.
        furthest = self.find(position.inbox, position.partition)
        self._furthest[position.partition] = position._replace(time=max(time, furthest.time) if furthest else time)


def sort_by_age(positions: Iterable[InboxPosition]) -> list[InboxPosition]:
    """Return positions with the newest last."""
    return sorted(positions, key=lambda position: (position.time, position.offset))

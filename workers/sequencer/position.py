"""Choose which records of the command topic are decided next, so that each command is decided once and in order.

A log may deliver a record twice, and offsets have gaps where publishers' transactions left markers. Records are
compared with the position, the offset of the next command to decide:

1. A record below the position is a duplicate and is dropped.
2. A record at the position is decided.
3. A record above the position makes the caller read the log once more from the position. If the same record comes
   again, the offsets between are a gap: they are skipped and counted.
4. If the log itself starts above the position, undecided commands have been deleted: the partition stops with an error.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from mnemolog.domain.values.errors import Corrupt
from mnemolog.domain.values.records import CommandRecord


@dataclass(slots=True)
class CommandIntake:
    """Selects the commands to decide in one partition. `holes` counts the skipped offsets."""

    holes: int = 0
    _sought: int = -1  # The offset after the gap that the last read found (rule 3).

    def admit(self, following: int, first: int, records: Sequence[CommandRecord]) -> list[CommandRecord] | None:
        """Return the records to decide now, or None if the log must be read again from `following`.

        `following` is the next expected offset, and `first` is the lowest offset still in the log. A gap in the offsets
        is only skipped once a second read confirms it. Raises Corrupt if commands were deleted before being read.
        """
        if first > following:
            raise lost_commands(first, following)

        admitted: list[CommandRecord] = []
        for record in records:
            if record.offset < following:
                continue
            if record.offset > following:
                if admitted:
                    break
                if self._sought != record.offset:
                    self._sought = record.offset
                    return None
                self.holes += record.offset - following

            admitted.append(record)
            following = record.offset + 1

        return admitted


def lost_commands(first: int, following: int) -> Corrupt:
    """Build the error for commands that were deleted before they could be processed."""
    return Corrupt(
        f"the command log starts at offset {first}, but the next command to process is at {following}: "
        "unread commands have been deleted; to continue without them, "
        "start the sequencers once with MNEMOLOG_ACCEPT_LOST_COMMANDS=true"
    )

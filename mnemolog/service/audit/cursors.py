"""The format of the change feed's cursors: one position per partition, joined by dots."""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from typing import NamedTuple

from mnemolog.domain.ports.audit import InvalidQuestion
from mnemolog.domain.ports.changes import StartAgain

_PLACE = re.compile(r"([0-9]{1,18})(?:-([0-9]{1,4}))?(?:_([0-9]{1,18})_([0-9]{1,9})_([0-9]{1,4})_([0-9a-f]{12}))?")
"""One partition's part of a cursor, such as `120`, `120-3` or `120-3_11_1_812_9f2c4e1a7b3d`."""


class Mark(NamedTuple):
    """Identifies a tenant's newest fact in a partition (see `marks`). The digest is empty if there is none."""

    end: int = 0
    """The offset after the tenant's last record. Tombstones may lie between the fact and this offset."""
    offset: int = 0
    slot: int = 0
    digest: str = ""


class Place(NamedTuple):
    """A follower's position in a partition: the next record, and how many of that record's entries were delivered."""

    offset: int
    delivered: int = 0
    mark: Mark | None = None

    def __str__(self) -> str:
        """Format the position for a cursor. The mark's offsets are stored as relative distances to keep it short."""
        mark = self.mark
        # Cap the offset at the tenant's last record, because a restored log may reuse later offsets for new facts.
        offset = self.offset if mark is None else min(self.offset, mark.end)
        text = f"{offset}-{self.delivered}" if self.delivered else str(offset)
        if mark is None:
            return text
        if not mark.digest:  # The tenant has no facts in this partition, so there is nothing to skip.
            return "0"
        return f"{text}_{mark.end - offset}_{mark.end - mark.offset}_{mark.slot}_{mark.digest}"


def cursor(places: Sequence[int | Place]) -> str:
    """Format one position per partition as a cursor, such as `120.0.87` for three partitions."""
    return ".".join(map(str, places))


def follow_partition(places: Sequence[Place], partition: int) -> Callable[[Place], str]:
    """Return a function that formats a cursor, given a new position for one partition. The others keep theirs."""
    before = "".join([f"{place}." for place in places[:partition]])
    after = "".join([f".{place}" for place in places[partition + 1 :]])
    return lambda place: f"{before}{place}{after}"


def places_of(text: str, partitions: int) -> list[Place]:
    """Parse a cursor into one position per partition; "start" gives zeros.

    Raises InvalidQuestion if the cursor is malformed, and StartAgain if it is for another number of partitions.
    """
    if text == "start":
        return [Place(0)] * partitions
    places = [_parse_place(part) for part in text.split(".")]
    if len(places) != partitions:
        raise StartAgain
    return places


def _parse_place(text: str) -> Place:
    if match := _PLACE.fullmatch(text):
        *numbers, digest = match.groups()
        offset, delivered, to_end, to_fact, slot = (int(number or 0) for number in numbers)
        if digest is None:
            return Place(offset, delivered)
        end = offset + to_end
        if 0 < to_fact <= end:
            return Place(offset, delivered, Mark(end, end - to_fact, slot, digest))
    message = "a cursor must come from an earlier response"
    raise InvalidQuestion(message)

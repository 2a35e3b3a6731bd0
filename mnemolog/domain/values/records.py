"""Topic records, with string headers and byte values.

`codec` converts commands, facts and outcomes to records and back.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple, Protocol, Self, TypeVar

# The key of the control record, which tracks progress through the commands when they produce no facts.
CONTROL_KEY = "position"
INBOX_HEADER = "inbox-positions"
"""The control record header with the inbox offsets that the partition has received."""
UNREADABLE_HEADER = "\udcff"
"""The placeholder for a header name that is not UTF-8. No valid name decodes to this value."""
CLOCK_HEADER = "clock"
# Digit limits for the clock header and the slot key, which are untrusted input. Longer numbers are ignored.
_CLOCK_DIGITS = 17
_SLOT_DIGITS = 4
READ_BYTES = 16 << 20
"""The byte limit for a log read, regardless of its record limit. This is several times the maximum command size."""


class Position(NamedTuple):
    """A position in a partition of the command topic: all commands of `epoch` before `offset` are decided.

    A new command topic (after an import or a repartition) starts a new epoch at offset 0.
    """

    epoch: int
    offset: int

    def __str__(self) -> str:
        return f"{self.epoch}:{self.offset}"

    @property
    def packed(self) -> int:
        """The position as a single integer that sorts in the same order."""
        return self.epoch << 40 | self.offset

    @classmethod
    def unpack(cls, packed: int) -> Self:
        """Convert a `packed` integer back to a position."""
        return cls(*divmod(packed, 1 << 40))

    @classmethod
    def parse(cls, text: str) -> Self:
        """Parse `epoch:offset`. Raises ValueError."""
        epoch, offset = text.split(":")
        return cls(int(epoch), int(offset))


START = Position(0, 0)


@dataclass(frozen=True, slots=True)
class CommandRecord:
    """A `memory.commands` record. `offset` and `time` (µs) are 0 until the log sets them.

    If this process created the record, `meant` caches its envelope, so that the sequencer need not parse the value.
    That field is not stored.
    """

    key: str
    headers: Mapping[str, str]
    value: bytes | None
    offset: int = 0
    time: int = 0
    meant: object = field(default=None, compare=False, repr=False)

    @property
    def clock(self) -> int | None:
        """The wall clock time (µs), which the log only records if it was behind `time`. Otherwise this is None."""
        text = self.headers.get(CLOCK_HEADER, "")
        return int(text) if text.isdecimal() and len(text) <= _CLOCK_DIGITS else None


def identify_commands(records: Sequence[CommandRecord]) -> list[tuple[int, str]]:
    """Return (slot, command id) for each record that has both. Other producers' records may lack them."""
    return [
        (int(record.key), record.headers["ce_id"])
        for record in records
        if len(record.key) <= _SLOT_DIGITS and record.key.isdecimal() and "ce_id" in record.headers
    ]


# The class is not frozen, although records never change, because a frozen class takes four times as long to create.
@dataclass(slots=True)
class FactRecord:
    """A record of `memory.facts`: a fact, a tombstone (`value` is None), or the control record (`CONTROL_KEY`).

    `meant` caches the decoded fact if this process created the record, so that readers can skip decoding. The field is
    not stored.
    """

    key: str
    headers: Mapping[str, str]
    value: bytes | None
    offset: int = 0
    meant: object = field(default=None, compare=False, repr=False)

    @property
    def completed(self) -> Position:
        """The position in the command log that is complete as of this record. Tombstones return `START`."""
        if self.value is None:
            return START
        if self.key == CONTROL_KEY:
            return Position.parse(self.headers["position"])
        source = Position.parse(self.headers["source"])
        return Position(source.epoch, source.offset + 1)

    @property
    def inbox_positions(self) -> str:
        """A control record's inbox positions header, or "" if there is none."""
        return self.headers.get(INBOX_HEADER, "") if self.key == CONTROL_KEY else ""


def is_erasure(fact_type: str) -> bool:
    """Return whether a `ce_type` header names an `Erased` fact, so that a reader need not decode the fact to find out.

    For example, `memory.erased.v1` does. `owner.owner-erased.v1` does not, because that fact only hides data.
    """
    return ".erased." in fact_type


def is_stray(key: bytes | None, headers: Iterable[tuple[str, object]]) -> bool:
    """Return whether a record was sent to the fact topic by mistake. All readers skip such records.

    A record with a fact's key or headers is never a stray, even if it is otherwise corrupt.
    """
    # A fact's key looks like `acme/memory/<id>@3`.
    stream, _, version = (key or b"").rpartition(b"@")
    if version.isdigit() and b"/" in stream:
        return False
    names = {name for name, _ in headers}
    return not (names >= {"chain", "ordinal"} or (key == CONTROL_KEY.encode() and names >= {"position", "command"}))


@dataclass(frozen=True, slots=True)
class OutcomeRecord:
    """A record of `memory.outcomes`, keyed by command id. `meant` caches the decoded outcome, as in `FactRecord`."""

    key: str
    value: bytes
    meant: object = field(default=None, compare=False, repr=False)


class _HasValue(Protocol):
    @property
    def value(self) -> bytes | None: ...


_Record = TypeVar("_Record", bound=_HasValue)


def is_full_page(records: Sequence[_HasValue], limit: int) -> bool:
    """Return whether a log read stopped at its limit or at `READ_BYTES`, so that more records may follow."""
    return len(records) >= limit or sum(len(record.value or b"") for record in records) >= READ_BYTES


def page_of(records: Iterable[_Record], limit: int) -> list[_Record]:
    """Take records until `limit` or `READ_BYTES` is reached, without consuming the iterable any further."""
    page: list[_Record] = []
    size = 0
    for record in records:
        page.append(record)
        size += len(record.value or b"")
        if len(page) >= limit or size >= READ_BYTES:
            break
    return page


@dataclass(frozen=True, slots=True)
class DeadLetter:
    """The position of an unreadable record and the reason. The value is never included."""

    key: str
    reason: str


@dataclass(frozen=True, slots=True)
class Transaction:
    """Everything that one batch of commands writes. A log commits it atomically.

    - `position` is the first undecided command, and `last` is the previous command's id. Both go in the control record,
      which is written only if no fact shows the position or `control` is set.
    - `tombstones` are the keys of erased facts.
    - `forget` lists the commands that contained erased data. The embedded log overwrites them immediately, and Kafka
      deletes them after the retention time.
    - `discard` lists the offsets of other commands to remove. They contain text or names, but have no fact that an
      erasure could find.
    - `inbox_positions` goes in the control record if the log has an inbox.
    """

    position: Position
    last: str
    control: bool
    facts: tuple[FactRecord, ...] = ()
    outcomes: tuple[OutcomeRecord, ...] = ()
    tombstones: tuple[str, ...] = ()
    forget: tuple[str, ...] = ()
    dead_letters: tuple[DeadLetter, ...] = field(default=())
    discard: tuple[int, ...] = ()
    inbox_positions: str = ""

    @property
    def control_headers(self) -> dict[str, str]:
        """The control record's headers, for a log with an inbox."""
        headers = {"position": str(self.position), "command": self.last}
        return headers | {INBOX_HEADER: self.inbox_positions} if self.inbox_positions else headers

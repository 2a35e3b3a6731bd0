"""What the workload records, and the checker reads.

Each partition has one user with a *list*, which is a session whose events carry unique numbers. One memory is the
*register*, which two writers update with the version that they expect. Other users are stored and then erased.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Literal, NamedTuple

Kind = Literal["append", "read", "replay", "swap", "get", "store", "erase", "look", "foreign", "follow"]
"""`swap` and `get` write and read the register. `look` reads an erased user, and `foreign` another tenant's list."""


class Error(NamedTuple):
    """A failed attempt. `code` is an HTTP status, 0 for no response, or the name of a publisher's exception."""

    at: float
    code: int | str
    text: str


class Lane(NamedTuple):
    """A thread that repeats one activity. The gaps between its successes are the pauses that users would see."""

    activity: Literal["HTTP writes", "reads", "publishers", "change feed"]
    name: str


@dataclass
class Operation:
    """One request with its retries. Times come from a single monotonic clock."""

    kind: Kind
    began: float
    ended: float = 0.0
    result: Literal["ok", "failed", "unknown"] = "unknown"
    """A write has only "failed" if it is certainly not stored."""
    lane: Lane | None = None
    errors: list[Error] = field(default_factory=list)
    user: str = ""
    value: int | str | None = None
    """The number in an appended event, or the text of the register."""
    number: int | None = None
    """The sequence number of an appended event, or the version of the register."""
    expected: int | None = None
    """The version that a swap expects, or the value that a read must contain because it sent that write's position."""
    visible_at: float | None = None
    """The time from which every read must include an append."""
    found: list = field(default_factory=list)
    """The values or items that a read returned."""
    answers: list = field(default_factory=list)
    """The answers to a write that was repeated with the same idempotency key."""


@dataclass
class FinalState:
    """What the service and a follower of its change feed contain after the fault."""

    lists: dict[str, list[tuple[int, int]]]
    """The sequence number and value of each event, by user."""
    versions: list[tuple[int, str]]
    """The number and text of each version of the register."""
    erased: dict[str, int]
    """The number of memories that each erased user still has."""
    followed_lists: dict[str, list[tuple[int, int]]]
    """The events that the follower received, including duplicates."""
    followed_texts: set[str]
    """The texts of the follower's memories. An erased user's memory has the user's name as its text."""
    audit_failure: str = ""

"""A fact as the core uses it: its sealed headers, its payload, and its position in the log.

The sealed headers are the same in both runtimes and for any number of partitions. `link` is a hash of them and the
value.
"""

from __future__ import annotations

from typing import NamedTuple, Self

from mnemolog.domain.values.records import Position
from mnemolog.domain.values.schema import Payload

SEALED = (
    "ce_type",
    "ce_time",
    "ce_subject",
    "tenant",
    "stream",
    "version",
    "slot",
    "ordinal",
    "command",
    "index",
    "count",
    "actor",
    "rules",
)
"""The sealed headers, in the order in which `link` hashes them. The order must never change."""


class Fact(NamedTuple):
    """A decoded fact: number `nth` among the `of` facts that its command produced. `time` is in µs.

    `digest` is empty if the fact does not come from a part of the command.
    """

    payload: Payload
    time: int
    subject: str
    tenant: str
    stream: str
    version: int
    slot: int
    ordinal: int
    command: str
    nth: int
    of: int
    actor: str
    rules: str
    salt: bytes
    digest: bytes
    link: bytes
    chain: bytes
    source: Position
    offset: int = 0

    def at(self, offset: int) -> Self:
        """Return a copy with this log offset; `_replace` would take twice as long."""
        return type(self)(*self[:-1], offset)

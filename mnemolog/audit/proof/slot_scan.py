"""Count what remains in the log after erasing a person, an owner or a space, which spans many streams.

By then the names are gone, and the list of ids may be incomplete. We therefore count these values in the erasure's
slots:

1. the values of every entity that the erasure lists;
2. the values under any erasure of an owner or a stream that had begun by then, as that may be a part of this erasure;
3. the values that were erased before the last of these erasures ended, and that the log has not yet compacted away.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from mnemolog.audit.log_reader import Facts, pages
from mnemolog.domain.codec import decode_fact
from mnemolog.domain.erasure.ranges import Erased
from mnemolog.domain.ports.usage import UsageFilter
from mnemolog.domain.values.fact import Fact
from mnemolog.domain.values.ids import time_in
from mnemolog.domain.values.records import CONTROL_KEY, FactRecord, is_erasure
from mnemolog.domain.values.streams import fact_key, kind_of, own_id, tenant_of
from mnemolog.domain.values.times import SECOND

_CLOCK_SKEW_MICROS = 5 * SECOND
"""The allowance for clock skew between brokers. A larger value only makes receipts more conservative."""


@dataclass(slots=True)
class Footprint:
    """Where an erasure's data was stored, and how much of it is still in the log."""

    tenant: str
    slots: Collection[int] | None
    """The erasure's slots, or None if they are unknown and any slot may be affected."""
    things: set[str]
    """The keys of the erased rows."""
    time: int
    """The timestamp (µs) at which the last facts were erased."""
    offset: int
    """The offset at which the last facts were erased; only meaningful with a single partition."""
    values: Counter[int] = field(default_factory=Counter)
    """The number of remaining values in each partition that was searched."""
    surviving_commands: set[str] = field(default_factory=set)
    """The commands in the erasure's slots whose facts still contain content."""
    wide: bool = False
    """Whether the erasure covers more than one stream."""
    queries: UsageFilter | None = None
    """For an erased memory or message, the usage records whose queries must be deleted, too."""


def name_thing(stream: str, subject: str) -> str:
    """Return the key of the row that a fact is about."""
    if subject.startswith("message/"):
        return f"{tenant_of(stream)}/{subject}"
    return f"{stream}/{subject}" if subject.startswith("event/") else stream


class _Value(NamedTuple):
    partition: int
    key: str
    stream: str
    subject: str
    command: str


class _ErasedFact(NamedTuple):
    """An erased fact, and the later fact that records its erasure."""

    subject: str
    version: int
    erased_by: Fact


class _Coverage:
    """Determines whether an entity may be part of an erasure, based on its id or the time when it was erased."""

    def __init__(self, footprint: Footprint, erasures: Sequence[Fact]) -> None:
        self._listed = frozenset(footprint.things)
        self._latest_start = footprint.time + _CLOCK_SKEW_MICROS
        self._erased_streams = {
            fact.stream for fact in erasures if fact.time <= self._latest_start and _erases_whole_stream(fact)
        }

    def includes(self, stream: str, subject: str) -> bool:
        if kind_of(stream) == "owner":
            return time_in(own_id(stream)) <= self._latest_start
        return stream in self._erased_streams or stream in self._listed or name_thing(stream, subject) in self._listed


async def scan_slots(log: Facts, partitions: Iterable[int], footprint: Footprint) -> None:
    """Scan the log, and complete `footprint` in place.

    The caller must set `slots`, the listed `things`, and the `time` of the closing fact. The scan fills in `values` and
    `surviving_commands`, adds further `things`, and advances `time` and `offset` to the real end of the erasure.
    """
    values: list[_Value] = []
    erasures: list[Fact] = []
    for partition in partitions:
        footprint.values[partition] = 0
        partition_values, partition_erasures = await _read_partition(log, partition, footprint)
        values += partition_values
        erasures += partition_erasures
    coverage = _Coverage(footprint, erasures)
    erased_facts = _list_erased_facts(erasures)

    # The eraser keeps working after the closing fact, so extend the time to the last covered erasure.
    for erased in erased_facts:
        if coverage.includes(erased.erased_by.stream, erased.subject):
            footprint.time = max(footprint.time, erased.erased_by.time)

    # Also include anything that was erased before this erasure ended, since it may be part of it.
    erased_keys = set()
    for subject, version, erased_by in erased_facts:
        if erased_by.time <= footprint.time:
            erased_keys.add(fact_key(erased_by.stream, version))
            footprint.things.add(name_thing(erased_by.stream, subject))
            footprint.offset = max(footprint.offset, erased_by.offset)

    for value in values:
        footprint.surviving_commands.add(value.command)
        if value.key in erased_keys or coverage.includes(value.stream, value.subject):
            footprint.values[value.partition] += 1


async def _read_partition(log: Facts, partition: int, footprint: Footprint) -> tuple[list[_Value], list[Fact]]:
    values = []
    erasures = []
    async for page in pages(log, partition):
        for record in page:
            if not _is_in_slots(record, footprint):
                continue

            headers = record.headers
            # Only decode erasures, because decoding is slow and the headers are enough for other facts.
            fact = decode_fact(record, linked=False) if is_erasure(headers["ce_type"]) else None
            if fact is not None and isinstance(fact.payload, Erased):
                erasures.append(fact)
            else:
                value = _Value(partition, record.key, headers["stream"], headers["ce_subject"], headers["command"])
                values.append(value)
    return values, erasures


def _is_in_slots(record: FactRecord, footprint: Footprint) -> bool:
    if record.value is None or record.key == CONTROL_KEY or record.headers["tenant"] != footprint.tenant:
        return False
    return footprint.slots is None or int(record.headers["slot"]) in footprint.slots


def _list_erased_facts(erasures: Sequence[Fact]) -> list[_ErasedFact]:
    erased_facts = []
    for fact in erasures:
        if isinstance(fact.payload, Erased):
            erased_facts += [_ErasedFact(taken.subject, taken.version, fact) for taken in fact.payload.took]
    return erased_facts


def _erases_whole_stream(fact: Fact) -> bool:
    return kind_of(fact.stream) != "group" and fact.subject == own_id(fact.stream)

"""Count the log's remains of an erasure that covers many streams: that of a person, an owner or a space.

Names are gone by then, and a list of ids may be incomplete. So these values in the erasure's slots count as remains:

1. the values of every entity that the erasure lists;
2. the values under any erasure of an owner or a stream that had begun by then, as that may be a part of this erasure;
3. the values that were erased before the last of these erasures ended, and that the log has not yet compacted away.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable
from dataclasses import dataclass, field

from mnemolog.audit.log_reader import Facts, pages
from mnemolog.domain.codec import decode_fact
from mnemolog.domain.erasure.ranges import Erased
from mnemolog.domain.ports.usage import UsageFilter
from mnemolog.domain.values.fact import Fact
from mnemolog.domain.values.ids import time_in
from mnemolog.domain.values.records import CONTROL_KEY
from mnemolog.domain.values.streams import fact_key, kind_of, own_id, tenant_of
from mnemolog.domain.values.times import SECOND

_CLOCK_SKEW_MICROS = 5 * SECOND
"""The allowance for clock skew between brokers. A larger value only makes a receipt count more remains."""


@dataclass(slots=True)
class Footprint:
    """Where an erasure's data was, and how much of that data the log still has."""

    tenant: str
    slots: Collection[int] | None
    """The erasure's slots; None if they are unknown, so that any slot may be affected."""
    things: set[str]
    """The keys of the erased rows."""
    time: int
    """The timestamp (µs) at which the last facts were erased."""
    offset: int
    """The offset at which the last facts were erased; only meaningful with a single partition."""
    values: Counter[int] = field(default_factory=Counter)
    """The number of remaining values in each partition that was searched."""
    surviving_commands: set[str] = field(default_factory=set)
    """The commands in the erasure's slots that still have facts with content."""
    wide: bool = False
    """Whether the erasure covers more than one stream."""
    queries: UsageFilter | None = None
    """For an erased memory or message, the usage records whose queries must be deleted, too."""


def name_thing(stream: str, subject: str) -> str:
    """Return the key of the row that a fact is about."""
    if subject.startswith("message/"):
        return f"{tenant_of(stream)}/{subject}"
    return f"{stream}/{subject}" if subject.startswith("event/") else stream


async def scan_slots(log: Facts, partitions: Iterable[int], footprint: Footprint) -> None:
    """Scan the log, and add the remaining values and further erased rows to `footprint`.

    The footprint must already have the erasure's slots, its listed entities and the timestamp of its closing fact.
    """
    values: list[tuple[int, str, str, str]] = []
    erasures: list[tuple[Fact, Erased]] = []
    for partition in partitions:
        footprint.values[partition] = 0
        async for page in pages(log, partition):
            for record in page:
                headers = record.headers
                if record.value is None or record.key == CONTROL_KEY or headers["tenant"] != footprint.tenant:
                    continue
                if footprint.slots is not None and int(headers["slot"]) not in footprint.slots:
                    continue
                fact = decode_fact(record, linked=False) if ".erased." in headers["ce_type"] else None
                if fact is not None and isinstance(fact.payload, Erased):
                    erasures.append((fact, fact.payload))
                else:
                    values.append((partition, record.key, headers["stream"], headers["ce_subject"]))
                    footprint.surviving_commands.add(headers["command"])
    latest_start = footprint.time + _CLOCK_SKEW_MICROS
    erased_streams = {fact.stream for fact, _ in erasures if fact.time <= latest_start and _erases_whole_stream(fact)}

    def covers(stream: str, subject: str) -> bool:
        if kind_of(stream) == "owner":
            return time_in(own_id(stream)) <= latest_start
        return stream in erased_streams or stream in footprint.things or name_thing(stream, subject) in footprint.things

    ends = [fact.time for fact, erased in erasures if any(covers(fact.stream, took.subject) for took in erased.took)]
    footprint.time = max([footprint.time, *ends])
    erased_facts = [(fact, took) for fact, erased in erasures if fact.time <= footprint.time for took in erased.took]
    keys = {fact_key(fact.stream, took.version) for fact, took in erased_facts}
    footprint.values.update(number for number, key, stream, subject in values if key in keys or covers(stream, subject))
    footprint.things.update(name_thing(fact.stream, took.subject) for fact, took in erased_facts)
    footprint.offset = max([footprint.offset, *(fact.offset for fact, _ in erased_facts)])


def _erases_whole_stream(fact: Fact) -> bool:
    return kind_of(fact.stream) != "group" and fact.subject == own_id(fact.stream)

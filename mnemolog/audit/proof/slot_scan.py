"""Count what the log still has of an erasure that covers many streams: that of a person, an owner or a space.

Names are gone by then, and a list of ids may be incomplete. So in the erasure's slots these values count:

1. all of the things that it lists;
2. all of an owner's or a stream's erasure that had begun by its time, as that may be a part of it;
3. all that were erased until the last of these ended, and that the log has not yet compacted away.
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
"""How much the clocks of brokers may differ. More only makes a receipt count more."""


@dataclass(slots=True)
class Footprint:
    """Where an erasure's data was, and what the log still has of it."""

    tenant: str
    slots: Collection[int] | None
    """None if they are not known: then any slot may be concerned."""
    things: set[str]
    """The keys of its rows."""
    time: int
    """When its last facts were erased, in µs."""
    offset: int
    """Where that was; only of use with a single partition."""
    values: Counter[int] = field(default_factory=Counter)
    """The number of its values in each partition that was searched."""
    standing: set[str] = field(default_factory=set)
    """The commands in its slots that still have facts with content."""
    wide: bool = False
    """Whether it covers more than one stream."""
    queries: UsageFilter | None = None
    """The usage records whose queries go with it, if it is a memory or a message."""


def name_thing(stream: str, subject: str) -> str:
    """Return the key of the row that a fact is about."""
    if subject.startswith("message/"):
        return f"{tenant_of(stream)}/{subject}"
    return f"{stream}/{subject}" if subject.startswith("event/") else stream


async def scan_slots(log: Facts, partitions: Iterable[int], footprint: Footprint) -> None:
    """Complete a footprint that has the erasure's slots, its listed things and the time of its closing fact."""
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
                    footprint.standing.add(headers["command"])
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

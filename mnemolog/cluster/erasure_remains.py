"""What Kafka and Redis' files still have of an erasure, why, and until when, by the topics' real settings.

Any partition of the commands or the inbox may have a record with a person's text that left no fact: refused, misrouted
or unreadable. Nothing tells whose it was once the name is erased, so all records from before the erasure count.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence

from mnemolog.audit.proof.slot_scan import Footprint
from mnemolog.cluster.clients import cluster, open_earlier_views
from mnemolog.domain.ports.usage import HOUR, UsageFilter
from mnemolog.domain.values.times import DAY, SECOND
from mnemolog.domain.values.topics import COMMANDS, FACTS, INBOX, USAGE
from mnemolog.server.retention.unpurged import NotPurged, Remainder
from mnemolog.settings.settings import Settings
from mnemolog.workers.log.kafka_expiry import fetch_ranges
from mnemolog.workers.log.kafka_topics import fetch_topics
from mnemolog.workers.usage.kafka import KafkaUsage

_FOR_EVER = 36_500 * DAY
_DELETION = ("retention.ms", "segment.ms")
_COMPACTION = ("max.compaction.lag.ms", "segment.ms")


async def find_remains(
    settings: Settings, found: Footprint, commands: int | None, files: Sequence[NotPurged]
) -> Sequence[Remainder]:
    """Return what each topic has, and which of `files` may have something. Raises Unavailable."""
    where = cluster(settings)
    topics = await fetch_topics(where, (COMMANDS, FACTS, INBOX, USAGE))

    def describe(place: str, topic: str, counts: Counter[int], what: str) -> Remainder:
        there, deleted = topics.get(where.topic(topic)), topic in {COMMANDS, INBOX}
        rule, delay = _read_delay(there.settings if there else {}, _DELETION if deleted else _COMPACTION)
        if deleted and (hours := settings.command_hours):
            rule, delay = f"{rule}, MNEMOLOG_COMMAND_HOURS={hours:g}", min(delay, round(hours * HOUR))
        until = found.time + delay if delay < _FOR_EVER else None
        return Remainder(place, counts.total(), f"{what} in {topic} ({rule})", until, sorted(+counts))

    async def describe_older(place: str, topic: str) -> Remainder:
        counts = Counter(dict(enumerate(map(len, await fetch_ranges(where, topic, found.time)))))
        return describe(place, topic, counts, "records from before the erasure, of which any may have its data,")

    remains = [describe("log", FACTS, found.values, "values that are not erased or not compacted away")]
    if commands is None:
        remains.append(await describe_older("commands", COMMANDS))
    else:
        remains.append(describe("commands", COMMANDS, Counter(dict.fromkeys(found.values, commands)), "its commands"))
    if where.topic(INBOX) in topics:
        remains.append(await describe_older("inbox", INBOX))
    erased = UsageFilter(found.tenant, before=found.time) if found.wide else found.queries
    if erased and not any(one.amount for one in remains):  # this reads the whole topic, so it comes last
        counts = await KafkaUsage(where).count_uncompacted(erased)
        remains.append(describe("usage", USAGE, counts, "removed records that are not compacted away"))
    for one in files:
        # Only the oldest removal that waits is known, and projectors may have been late with this one.
        waits = one.since is not None and one.since <= found.time + HOUR
        until = (one.since or 0) + round(settings.redis_rewrite * SECOND) if settings.redis_rewrite else None
        remains.append(Remainder(one.place, int(waits), "Redis has not rewritten them since", until))
    if lagging := await _find_earlier_views(settings):
        why = "views of an earlier release are behind the log; mnemolog projections drop-old deletes them"
        remains.append(Remainder("earlier views", len(lagging), why, None, lagging))
    return remains


async def _find_earlier_views(settings: Settings) -> list[int]:
    """Return the partitions in which the views of an earlier release may not have seen an erasure."""
    async with open_earlier_views(settings) as views:
        offsets = await views.read_offsets()
    ends = await fetch_ranges(cluster(settings), FACTS) if offsets else []
    return sorted({names.partition for names, offset in offsets.items() if offset < ends[names.partition].stop})


def _read_delay(settings: Mapping[str, str], names: Sequence[str]) -> tuple[str, int]:
    """Return a topic's settings with these names as text, and their sum in µs."""
    if not settings.keys() >= set(names):
        return "its settings cannot be read", _FOR_EVER
    times = [int(settings[name]) * 1_000 for name in names]
    return ", ".join(f"{name}={settings[name]}" for name in names), sum(times) if min(times) >= 0 else _FOR_EVER

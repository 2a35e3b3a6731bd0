"""Log queries for an undo: the entities that a writer has changed, and the facts of memories."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Mapping, Sequence

from mnemolog.audit.log_reader import AuditSubject, Facts, collect_records, pages
from mnemolog.domain.aggregates.memory import (
    MemoryAdded,
    MemoryDeleted,
    MemoryErased,
    MemoryRestored,
    MemoryRetired,
    MemoryUpdated,
)
from mnemolog.domain.aggregates.message import MessageAdded
from mnemolog.domain.codec import decode_fact
from mnemolog.domain.values.fact import Fact
from mnemolog.domain.values.times import from_text

_WRITES = frozenset(kind.TYPE for kind in (MemoryAdded, MemoryUpdated, MemoryRetired, MemoryRestored, MessageAdded))


async def find_written(log: Facts, partitions: Sequence[int], tenant: str, actor: str, period: range) -> Sequence[str]:
    """Return the subjects of an actor's writes to memories and messages in a period (µs), each once."""
    subjects: dict[str, None] = {}
    for partition in partitions:
        async for page in pages(log, partition):
            for headers in (record.headers for record in filter(AuditSubject(tenant=tenant).wants, page)):
                if (
                    headers["actor"] == actor
                    and headers["ce_type"] in _WRITES
                    and from_text(headers["ce_time"]) in period
                ):
                    subjects[headers["ce_subject"]] = None
    return list(subjects)


async def read_memories(
    log: Facts, partitions: Sequence[int], streams: Collection[str]
) -> Mapping[str, Sequence[Fact]]:
    """Return all facts of these memories by id, without the memories that are deleted by now."""
    facts_by_id: dict[str, list[Fact]] = defaultdict(list)
    for record in await collect_records(
        log, partitions, lambda candidate: bool(candidate.value) and candidate.headers.get("stream") in streams
    ):
        fact = decode_fact(record, linked=False)
        facts_by_id[fact.subject].append(fact)
    return {
        memory_id: facts
        for memory_id, facts in facts_by_id.items()
        if not isinstance(facts[-1].payload, MemoryDeleted | MemoryErased)
    }

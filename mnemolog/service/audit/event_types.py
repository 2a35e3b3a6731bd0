"""Find the type that an event had at each of its changes, for the change feed's `type` filter.

An update or a deletion does not repeat the event's type, and the views only know the latest type. The earlier type is
therefore read from the log, so that a follower gets the same changes whenever it polls.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import AsyncGenerator, Sequence
from contextlib import aclosing

from mnemolog.audit.fact_index import read_at
from mnemolog.audit.log_reader import Facts
from mnemolog.domain.aggregates.session import EventAppended, EventDeleted, EventUpdated
from mnemolog.domain.codec import decode_fact
from mnemolog.domain.ports.storage import Store
from mnemolog.domain.values import fact_lists
from mnemolog.domain.values.fact import Fact
from mnemolog.domain.values.records import FactRecord
from mnemolog.domain.values.streams import own_id

_FIRST_READ_RECORDS = 8
"""Most events are updated soon after they are appended, so the search starts with a small read."""
_MAX_READ_RECORDS = 128


async def find_changes_of_type(
    log: Facts, store: Store, partition: int, facts: Sequence[Fact], event_type: str
) -> set[int]:
    """Return the offsets of the facts whose event had this type just before or just after the change."""
    by_session: dict[str, list[Fact]] = defaultdict(list)
    for fact in facts:
        if isinstance(fact.payload, EventAppended | EventUpdated | EventDeleted):
            by_session[fact.stream].append(fact)

    offsets = set()
    for changes in by_session.values():
        types = await _read_earlier_types(log, store, partition, changes)
        for fact in changes:
            earlier_type = types.get(fact.subject)
            if new_type := _get_new_type(fact):
                types[fact.subject] = new_type
            if event_type in {earlier_type, new_type}:
                offsets.add(fact.offset)
    return offsets


async def _read_earlier_types(log: Facts, store: Store, partition: int, changes: Sequence[Fact]) -> dict[str, str]:
    """Return, by subject, the types that a session's events had before these changes."""
    appended = {fact.subject for fact in changes if isinstance(fact.payload, EventAppended)}
    # By subject, the offset of the event's first change among `changes`.
    missing = {fact.subject: fact.offset for fact in reversed(changes) if fact.subject not in appended}
    types: dict[str, str] = {}
    if not missing:
        return types

    name = fact_lists.of_stream(changes[0].tenant, own_id(changes[0].stream))
    async with aclosing(_read_backwards(log, store, partition, name, max(missing.values()))) as records:
        async for record in records:
            subject = record.headers.get("ce_subject", "")
            if record.value is None or record.offset >= missing.get(subject, 0):
                continue
            if event_type := _get_new_type(decode_fact(record, linked=False)):
                types[subject] = event_type
                del missing[subject]
                if not missing:
                    break
    return types


async def _read_backwards(
    log: Facts, store: Store, partition: int, name: str, below: int
) -> AsyncGenerator[FactRecord, None]:
    """Yield the records of an offset list that lie before an offset, newest first."""
    limit = _FIRST_READ_RECORDS
    while unread := await store.offsets(partition, name, below=below, limit=limit, last=True):
        below = unread[0]
        limit = min(2 * limit, _MAX_READ_RECORDS)

        records: list[FactRecord] = []
        while page := await read_at(log, partition, unread):  # A read may return only a prefix.
            records += page
            unread = [offset for offset in unread if offset > page[-1].offset]
        for record in reversed(records):
            yield record


def _get_new_type(fact: Fact) -> str:
    return fact.payload.type if isinstance(fact.payload, EventAppended | EventUpdated) else ""

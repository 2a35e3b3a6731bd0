"""Turn the log's records into the change feed's entries, in batches of a bounded size.

Batches are decoded on the event loop, and decoded JSON takes up to fifty times the memory of its text. So a batch ends
after `_BATCH_BYTES` of facts or of rows, and each entry is encoded before the next fact is decoded.
"""

from __future__ import annotations

import asyncio
import json
import re
from bisect import bisect_left
from collections.abc import Iterator, Mapping, Sequence
from itertools import accumulate
from typing import Any, NamedTuple, Protocol, cast, runtime_checkable

from mnemolog.audit.log_reader import Facts
from mnemolog.audit.past.history import HistoryEntry, LatestFields, history, make_entry
from mnemolog.domain.aggregates.memory import MemoryRestored
from mnemolog.domain.aggregates.message import MessageAdded
from mnemolog.domain.aggregates.session import sequence_of
from mnemolog.domain.aggregates.space import SaltCreated
from mnemolog.domain.aggregates.undo import name_reversal
from mnemolog.domain.chat.steps import Call, read_all_calls
from mnemolog.domain.codec import decode_fact
from mnemolog.domain.erasure.ranges import Erased
from mnemolog.domain.integrity.canonical_json import dumps_fast
from mnemolog.domain.ports.changes import GONE, ChangeFilter
from mnemolog.domain.ports.queries import EventRow
from mnemolog.domain.ports.storage import Row, Store
from mnemolog.domain.values.fact import Fact
from mnemolog.domain.values.ids import UNNAMED
from mnemolog.domain.values.records import CONTROL_KEY, FactRecord, is_erasure
from mnemolog.domain.values.schema import Json, Payload, dump_given
from mnemolog.domain.values.streams import tenant_of
from mnemolog.projections.views.erasures import erased_owners
from mnemolog.service.audit.erased_items import split_erasure
from mnemolog.service.audit.event_types import find_changes_of_type
from mnemolog.service.audit.feed_rows import NOBODY, FactRows, Owner, find_owner, list_row_keys
from mnemolog.service.audit.meaning import find_meaning, name_deletion_rows, name_kinds
from mnemolog.service.audit.newest_first import LoggedItem
from mnemolog.service.audit.undo_steps import describe_undo_step
from mnemolog.service.events.models import describe_event

_BATCH_BYTES = 512 << 10
_ERASURE_WEIGHT = 10
"""An erasure counts as this many times its size towards a batch, because it may expand into hundreds of entries."""
_PAUSE_SECONDS = 0.001
"""The pause after a full batch.

`sleep(0)` would only yield for one iteration of the event loop, and a waiting request needs several.
"""
_MAX_VERSIONS = 200
"""The maximum number of a memory's versions to read. Beyond that, its changes are shown without earlier values."""
_SHOWN_WHOLE = MessageAdded | MemoryRestored
_UNNAMED_TOKEN = re.compile(r"token/t-([0-9a-f]{4})[0-9a-f]{8}")


@runtime_checkable
class _ByStream(Protocol):
    """A log that can read one stream without reading the others."""

    async def stream(self, name: str) -> Sequence[FactRecord]: ...


class _FoundChange(NamedTuple):
    entry: HistoryEntry
    owner: Owner
    payload: Payload | None = None
    """The fact's content, unless it is hidden."""
    rows: Sequence[Row] = ()
    """The current view rows of the fact's item, in the order of `list_row_keys`. Empty if the item is hidden."""
    is_deleted: bool = False
    """Whether the fact is hidden because its item is soft-deleted, and not yet erased."""

    def to_copy_json(self) -> Json:
        """Like `to_json`, but include the whole event instead of the changed fields."""
        document = self.to_json(has_meaning=False)
        del document["changes"]
        if len(self.rows) > 1:
            session, row = self.rows
            if "user" in row and "deduplication_key" in session and not row.get("withdrawn"):  # a named session's event
                event = cast("EventRow", row)
                document["event"] = describe_event(event, session["deduplication_key"], row["user"], session["id"])
        return document

    def to_json(self, *, has_meaning: bool = True) -> Json:
        document = self.entry.to_json()
        document["agentID"], document["invokerID"] = self.owner
        if isinstance(self.payload, _SHOWN_WHOLE):
            document["fields"] = dump_given(self.payload)
        if has_meaning and (meaning := find_meaning(self.entry, self.payload, is_deleted=self.is_deleted)):
            document["meaning"] = meaning
        if has_meaning and (step := describe_undo_step(self.payload, self.rows)):
            document["undo"] = {**step, "reversal": name_reversal(tenant_of(self.entry.stream), step["id"])}
        if calls := self._list_calls():
            document["calls"] = [call._asdict() for call in calls]
        return document

    def _list_calls(self) -> list[Call]:
        message = self.payload
        if not isinstance(message, MessageAdded) or not message.metadata:
            return []
        # Serialise the metadata, because `read_all_calls` expects JSON text.
        row = {"id": self.entry.subject, "role": message.role, "content": message.content}
        return read_all_calls({**row, "metadata": json.dumps(message.metadata)})

    def fits(self, change_filter: ChangeFilter) -> bool:
        if change_filter.kinds and change_filter.kinds.isdisjoint(self._name_kinds()):
            return False
        if not self.entry.matches(change_filter.writer, change_filter.period):
            return False
        if not change_filter.text:
            return True

        entry = self.entry
        new_values = [*entry.fields.values()] if entry.fields else [change.after for change in entry.changes]
        wanted = change_filter.text.casefold()
        # Search the session's name and the event's agent too. They come from the rows, because an update's fact does
        # not contain them.
        names = [(row.get("deduplication_key"), row.get("emitter", {}).get("id")) for row in self.rows]
        ids = [entry.stream, entry.subject, entry.actor, _name_writer(entry.actor or ""), entry.command]
        step = describe_undo_step(self.payload, self.rows)
        undo = step and ["undo", step["id"], step["action"], step.get("type")]
        return any(wanted in text.casefold() for text in _list_texts([ids, self.owner, names, new_values, undo]))

    def _name_kinds(self) -> set[str]:
        step = describe_undo_step(self.payload, self.rows)
        return name_kinds(self.entry, self.payload) | ({f"{step['item']}-{step['action']}"} if step else set())


class BatchReader:
    """Reads the entries that match a filter, without hidden or erased content.

    For a `follower`, erasures bypass the filter, and have a separate entry for each erased item.
    """

    def __init__(self, log: Facts, store: Store, change_filter: ChangeFilter, *, follower: bool) -> None:
        self._log = log
        self._store = store
        self._filter = change_filter
        self._is_follower = follower

    async def read(self, partition: int, records: Sequence[FactRecord]) -> tuple[list[LoggedItem[list[bytes]]], int]:
        """Encode the entries of the first batch of `records` as JSON.

        Returns the entries of each fact, and the number of records that were consumed, which may be less than all.
        """
        batch = _cut_batch(records)
        typed = None
        if event_types := self._filter.event_types:
            typed = await find_changes_of_type(self._log, self._store, partition, batch, event_types)

        items, count = [], len(batch)
        if wanted := self._select_records(batch, typed):
            changes, covered = await self._find_changes(partition, wanted, typed)
            renderer = _Renderer(self._log, self._filter)
            for offset, time, change in changes:
                documents = [await renderer.render(change)]
                if self._is_follower and isinstance(change.payload, Erased):
                    documents = split_erasure(documents[0], change.payload)
                items.append(LoggedItem(offset, time, list(map(dumps_fast, documents))))
            if covered < len(wanted):
                count = sum(record.offset < wanted[covered].offset for record in batch)

        # Let other tasks run, since embedded log reads never yield.
        await asyncio.sleep(_PAUSE_SECONDS if count < len(records) else 0)
        return items, count

    def _select_records(self, records: Sequence[FactRecord], typed: set[int] | None) -> list[FactRecord]:
        facts = [
            record
            for record in records
            if record.value is not None
            and record.key != CONTROL_KEY
            and record.headers.get("tenant") == self._filter.tenant
            and record.headers.get("ce_type") != SaltCreated.TYPE
        ]
        if (sequences := self._filter.sequences) is not None:
            facts = [record for record in facts if _concerns_events(record.headers, sequences)]
        return facts if typed is None else _keep_typed(facts, typed, erasures=self._is_follower)

    async def _find_changes(
        self, partition: int, records: Sequence[FactRecord], typed: set[int] | None
    ) -> tuple[Iterator[LoggedItem[_FoundChange]], int]:
        """Find the changes that match the filter, reading as many of the records as fit in a batch.

        Returns the changes and the number of records that were consumed. `typed` holds the offsets of the records that
        match the filter's event types, or is None if the filter names no type.
        """
        change_filter, tenant = self._filter, self._filter.tenant
        # Look up the unfinished erasures before reading the rows. In this order, an erasure that finishes between the
        # two reads cannot leak data, because its rows are already gone.
        erased_below = await erased_owners(self._store, [partition], tenant)
        row_keys = [list_row_keys(tenant, record.headers) for record in records]
        wanted = row_keys
        # To compute an entry's `meaning`, we read an extra row that tells whether its item is awaiting erasure. Entries
        # requested with `for_copy` have no `meaning`, so we skip that row for them.
        if not change_filter.for_copy:
            wanted = [
                (*own, *name_deletion_rows(record.headers)) for own, record in zip(row_keys, records, strict=True)
            ]
        rows = await FactRows.read(self._store, partition, tenant, wanted, _BATCH_BYTES)

        def decode() -> Iterator[LoggedItem[_FoundChange]]:
            # Entries requested with `for_copy` have no `changes` field, so skip computing the changes unless the filter
            # searches them for text.
            latest_fields: LatestFields | None = {} if change_filter.text or not change_filter.for_copy else None
            for record, own_keys in zip(records[: rows.count], row_keys, strict=False):
                fact = decode_fact(record, linked=False)
                own_rows: list[Any] = list(map(rows.get, own_keys))
                owner = find_owner(fact, own_rows, rows, erased_below)
                erases = isinstance(fact.payload, Erased)
                if owner is None:
                    is_deleted = any(map(rows.has, name_deletion_rows(record.headers)))
                    change = _FoundChange(_make_erased_entry(fact), NOBODY, is_deleted=is_deleted)
                else:
                    entry = make_entry(fact, latest_fields)
                    change = _FoundChange(entry, owner, fact.payload, () if erases else own_rows)
                # Hidden facts never match a type filter, since a match would leak their type.
                has_type = typed is None or (owner is not None and fact.offset in typed)
                removes = erases or (change_filter.all_deletions and change.entry.what.endswith("-deleted"))
                if (has_type and change.fits(change_filter)) or (removes and self._is_follower):
                    yield LoggedItem(fact.offset, fact.time, change)

        return decode(), rows.count


def _cut_batch(records: Sequence[FactRecord]) -> Sequence[FactRecord]:
    """Return the first records that fill one batch, up to and including the one that reaches `_BATCH_BYTES`."""
    return records[: bisect_left(list(accumulate(map(_weigh, records))), _BATCH_BYTES) + 1]


def _weigh(record: FactRecord) -> int:
    return len(record.value or b"") * (_ERASURE_WEIGHT if is_erasure(record.headers.get("ce_type", "")) else 1)


def _concerns_events(headers: Mapping[str, str], sequences: range) -> bool:
    subject = headers["ce_subject"]
    return is_erasure(headers["ce_type"]) or (subject.startswith("event/") and sequence_of(subject) in sequences)


def _keep_typed(records: Sequence[FactRecord], typed: set[int], *, erasures: bool) -> list[FactRecord]:
    """Keep the records of every event that has a change in `typed`, and keep erasures if `erasures` is true.

    An event's other changes are kept, because an entry also shows the previous values.
    """
    events = {(record.headers["stream"], record.headers["ce_subject"]) for record in records if record.offset in typed}
    return [
        record
        for record in records
        if (record.headers["stream"], record.headers["ce_subject"]) in events
        or (erasures and is_erasure(record.headers["ce_type"]))
    ]


def _name_writer(actor: str) -> str | None:
    """Return the name that the console shows for a writer that has none of its own (`formatActor` in `format.js`)."""
    kind, _, name = actor.partition("/")
    if kind == UNNAMED:
        return f"local program {name}"
    token = _UNNAMED_TOKEN.fullmatch(actor)
    return f"unnamed token {token[1]}" if token else None


def _list_texts(value: object) -> Iterator[str]:
    """Yield the texts, numbers and keys in a value."""
    if isinstance(value, str):
        yield value
    elif isinstance(value, int | float) and not isinstance(value, bool):
        yield str(value)
    elif isinstance(value, dict | list | tuple):
        for item in value.items() if isinstance(value, dict) else value:
            yield from _list_texts(item)


def _make_erased_entry(fact: Fact) -> HistoryEntry:
    """Return an entry that says only that a fact existed, without its type, actor or content."""
    return HistoryEntry(
        stream=fact.stream,
        version=fact.version,
        slot=fact.slot,
        ordinal=fact.ordinal,
        subject=fact.subject,
        what=GONE,
        position=str(fact.source),
        time=fact.time,
        actor=None,
        command=fact.command,
    )


class _Renderer:
    """Renders changes as JSON. Memory updates include the earlier value if the log can find it cheaply."""

    def __init__(self, log: Facts, change_filter: ChangeFilter) -> None:
        self._log = log
        self._is_for_copy = change_filter.for_copy
        self._histories: dict[str, Mapping[int, HistoryEntry]] = {}

    async def render(self, change: _FoundChange) -> Json:
        if self._is_for_copy:
            return change.to_copy_json()
        entry = change.entry
        if entry.what == "memory-updated" and entry.version < _MAX_VERSIONS and isinstance(self._log, _ByStream):
            if entry.stream not in self._histories:
                self._histories[entry.stream] = await _read_history(self._log, entry.stream)
            change = change._replace(entry=self._histories[entry.stream].get(entry.version, entry))
        return change.to_json()


async def _read_history(log: _ByStream, stream: str) -> dict[int, HistoryEntry]:
    records = [record for record in await log.stream(stream) if record.value is not None]
    return {entry.version: entry for entry in history(records) if entry.erased is None}

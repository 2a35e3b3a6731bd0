"""Produce a history of any length in two passes over the log (see `rereading.py`).

An entry shows the values that its fact replaced. The outline therefore also records which earlier facts set those
values, and the second pass fetches them together with the entry's own fact.

For example, the first pass reads these facts about one memory:

    version  fact                       `_first_facts`  `_setters` afterwards    the item's `earlier`
    0        added: content, metadata   0               none                     none
    1        updated: content           0               content: 1               0
    2        updated: metadata          0               content: 1, metadata: 2  0
    3        updated: content           0               content: 3, metadata: 2  1

Each item goes into `_stored` if the query selects it, but the other tables are updated either way. Suppose that version
4 then erases the memory. It adds versions 0 to 3 to `_erased`, as items that point to the erasure, and their tombstones
follow. `finish` chooses one item for each version:

    in `_stored`  in `_erased`  tombstone seen  result
    yes           either        no              the stored item
    either        yes           yes             the erased item
    no            yes           no              the erased item, because the log was compacted before this pass
    yes           no            yes             no item, because the query does not select the erased one

If the memory is erased only after the first pass, the second pass finds that erasure, and its entries in `erased_since`
replace those of the stored items.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import AsyncGenerator, Callable, Iterable, Sequence
from dataclasses import dataclass, field
from operator import attrgetter
from typing import NamedTuple

from mnemolog.audit.log_reader import AuditSubject, Facts, pages
from mnemolog.audit.past import rereading
from mnemolog.audit.past.being_erased import HidingReader
from mnemolog.audit.past.history import HistoryEntry, history, list_erased_entries, name_entity
from mnemolog.audit.past.rereading import Location, OpenFacts, Rereader
from mnemolog.audit.past.user_facts import UserFacts
from mnemolog.domain.codec import decode_fact
from mnemolog.domain.erasure.ranges import Erased
from mnemolog.domain.ports.audit import AuditQuestion, OnProgress, ignore_progress
from mnemolog.domain.values.fact import Fact
from mnemolog.domain.values.records import FactRecord, is_erasure
from mnemolog.domain.values.schema import dump_given
from mnemolog.domain.values.streams import fact_key, tenant_of
from mnemolog.domain.values.times import ALWAYS, from_text

_OWNER_FIELDS = {"agent", "invoker"}
_CREDENTIALS_SUBJECT = "access"


class HistoryScope(NamedTuple):
    """The scope of a history query.

    `is_read` selects the records to read: all facts of the streams concerned. The other fields select the entries.
    Entries are sorted by slot, unless `is_by_time` is set.
    """

    question: AuditQuestion
    subject: AuditSubject
    is_read: Callable[[FactRecord], bool]
    is_by_time: bool
    user: UserFacts | None = None


@dataclass(slots=True)
class _Item:
    """An entry in the outline. For an erased fact, `location` points to its erasure."""

    stream: str
    version: int
    slot: int
    ordinal: int
    time: int | None
    location: Location
    earlier: tuple[Location, ...] = ()


@dataclass(slots=True)
class _Outline:
    """The ordered entries of a history, and the erasures found in the first pass."""

    question: AuditQuestion
    hiding: HidingReader
    items: list[_Item] = field(default_factory=list)
    tombstones: set[str] = field(default_factory=set)
    erased_since: dict[tuple[str, int], HistoryEntry] = field(default_factory=dict)
    """The entries of the facts that were erased after the first pass began, by stream and version."""

    def add_erasure(self, fact: Fact) -> None:
        self.erased_since |= {(entry.stream, entry.version): entry for entry in list_erased_entries(fact)}

    def make_entries(self, items: Sequence[_Item], records: Iterable[FactRecord]) -> list[HistoryEntry]:
        """Build the entries for these items from their facts. Raises Unavailable if a fact is missing."""
        stored = (record for record in records if record.key not in self.tombstones)
        by_fact = {(entry.stream, entry.version): entry for entry in history(stored, self.hiding)}

        entries = []
        for item in items:
            key = item.stream, item.version
            entry = self.erased_since.get(key) or by_fact.get(key)
            if entry is None:
                raise rereading.make_missing_fact_error()
            # Filter again, because a fact that is now hidden no longer shows its writer.
            if entry.matches(self.question.writer, self.question.period):
                entries.append(entry)
        return entries


class History:
    """A history whose entries are read on demand. `unknown_streams` counts the streams whose owner was erased."""

    def __init__(self, open_log: OpenFacts, outline: _Outline, records: Iterable[FactRecord] | None) -> None:
        """If the history is short, `records` holds all its facts, and no second pass is needed."""
        self._open_log = open_log
        self._outline = outline
        self._entries = None if records is None else outline.make_entries(outline.items, records)
        self.unknown_streams = 0

    def count_by_tenant(self) -> Counter[str]:
        """Count the entries of each tenant."""
        items = self._outline.items if self._entries is None else self._entries
        return Counter(tenant_of(item.stream) for item in items)

    async def read(self) -> AsyncGenerator[list[HistoryEntry], None]:
        """Yield the entries in batches, oldest first. Raises Unavailable."""
        if self._entries is not None:
            yield self._entries
            return

        outline = self._outline
        streams = {item.stream for item in outline.items}
        async with self._open_log() as log:
            rereader = Rereader(log, outline.hiding, streams, outline.add_erasure)
            for items, locations in rereading.split_batches(outline.items, lambda item: (item.location, *item.earlier)):
                records = await rereader.read(locations)
                yield await asyncio.to_thread(outline.make_entries, items, records.values())


async def outline_history(
    log: Facts,
    open_log: OpenFacts,
    partitions: Sequence[int],
    scope: HistoryScope,
    on_progress: OnProgress = ignore_progress,
) -> History:
    """Make the first pass over a history using `log`. The second pass will call `open_log`."""
    hiding = HidingReader(log)
    builder = _OutlineBuilder(scope, _Outline(scope.question, hiding))
    for partition in partitions:
        async for page in pages(hiding, partition, on_progress=on_progress):
            for record in page:
                builder.take(partition, record)
    await hiding.caught_up(partitions)

    outline, unknown_streams = builder.finish()
    result = History(open_log, outline, builder.records)
    result.unknown_streams = unknown_streams
    return result


class _OutlineBuilder:
    def __init__(self, scope: HistoryScope, outline: _Outline) -> None:
        self._scope = scope
        self._outline = outline
        self.records: list[FactRecord] | None = []
        """The facts read so far, as long as they fit into one batch."""
        self._size = 0
        self._streams: dict[str, str] = {}  # lets all items of a stream share one string
        self._stored: dict[tuple[str, int], _Item] = {}
        self._erased: dict[tuple[str, int], _Item] = {}
        self._first_facts: dict[tuple[str, str], Location] = {}  # by stream and entity
        self._setters: dict[tuple[str, str], dict[str, Location]] = {}
        """For each entity that was updated, the last update that set each top-level field."""
        self._owners: dict[str, tuple[str, bool]] = {}
        """For owner queries, the facts that name an owner.

        Each key maps to its stream and whether the owner matches.
        """
        self._streams_with_erasures: set[str] = set()

    def take(self, partition: int, record: FactRecord) -> None:
        if record.value is None:
            if record.key.rpartition("@")[0] in self._streams:
                self._outline.tombstones.add(record.key)
            return
        if not self._scope.is_read(record):
            return

        location = rereading.locate(partition, record)
        self._size += location.size
        if self.records is not None and self._size <= rereading.BATCH_BYTES:
            self.records.append(record)
        else:
            self.records = None

        headers = record.headers
        stream = self._streams.setdefault(headers["stream"], headers["stream"])
        time = from_text(headers["ce_time"])
        item = _Item(stream, int(headers["version"]), int(headers["slot"]), int(headers["ordinal"]), time, location)
        self._outline.hiding.remember_parent(record)

        has_erased = is_erasure(headers["ce_type"]) and self._take_erasure(record, item)
        if not has_erased:
            item.earlier = self._find_earlier(record, item)
            self._learn_owner(record)

        is_named = has_erased or self._scope.subject.names(stream, headers["ce_subject"])
        if is_named and self._is_selected(item, headers["ce_subject"], headers["actor"], headers["command"]):
            self._stored[stream, item.version] = item

    def finish(self) -> tuple[_Outline, int]:
        """Return the sorted outline, and the number of streams whose owner is unknown."""
        tombstones = self._outline.tombstones
        # Use a fact's original entry instead of the one built from its erasure, unless we have seen its tombstone.
        stored = {key: item for key, item in self._stored.items() if fact_key(*key) not in tombstones}
        items = list((self._erased | stored).values())

        unknown_streams = 0
        if self._scope.subject.owner is not None:
            is_owned = dict(owner for key, owner in self._owners.items() if key not in tombstones)
            items = [item for item in items if is_owned.get(item.stream)]
            unknown_streams = len(self._streams_with_erasures - is_owned.keys())

        items.sort(key=attrgetter("slot", "ordinal"))
        if self._scope.is_by_time:
            _sort_by_time(items)
        self._outline.items = items
        return self._outline, unknown_streams

    def _take_erasure(self, record: FactRecord, erasure: _Item) -> bool:
        fact = decode_fact(record, linked=False)
        self._streams_with_erasures.add(erasure.stream)
        for entry in list_erased_entries(fact):
            item = _Item(erasure.stream, entry.version, erasure.slot, entry.ordinal, entry.time, erasure.location)
            is_named = self._scope.subject.names(item.stream, entry.subject)
            if is_named and self._is_selected(item, entry.subject, None, entry.command):
                self._erased[item.stream, item.version] = item
        return isinstance(fact.payload, Erased) and bool(fact.payload.took)

    def _find_earlier(self, record: FactRecord, item: _Item) -> tuple[Location, ...]:
        """Locate the earlier facts whose values this fact replaces. An entity's first fact has none."""
        entity = item.stream, record.headers["ce_subject"]
        if entity[1] != _CREDENTIALS_SUBJECT and entity not in self._first_facts:
            self._first_facts[entity] = item.location
            return ()

        fact = decode_fact(record, linked=False)
        fields = dump_given(fact.payload)
        entity = item.stream, name_entity(fact, fields)
        first = self._first_facts.setdefault(entity, item.location)
        setters = self._setters.setdefault(entity, {})
        earlier = {setters.get(name, first) for name in fields}
        setters |= dict.fromkeys(fields, item.location)
        return tuple(earlier)

    def _learn_owner(self, record: FactRecord) -> None:
        if self._scope.subject.owner is None:
            return
        fields = dump_given(decode_fact(record, linked=False).payload)
        if fields.keys() >= _OWNER_FIELDS:
            is_owned = (fields["agent"], fields["invoker"]) == self._scope.subject.owner[1:]
            self._owners[record.key] = self._streams[record.headers["stream"]], is_owned

    def _is_selected(self, item: _Item, subject: str, actor: str | None, command: str | None) -> bool:
        question, user = self._scope.question, self._scope.user
        is_in_period = question.period == ALWAYS if item.time is None else item.time in question.period
        if not (is_in_period and question.writer in {None, actor} and question.command in {None, command}):
            return False
        return user is None or user.owns_fact(item.stream, subject, item.version)


def _sort_by_time(items: list[_Item]) -> None:
    """Sort items by time. Erased facts without a timestamp use that of the next fact in their slot."""
    next_time = 0
    # A slot's last item always has a timestamp, because an erased fact is always followed by its erasure.
    for item in reversed(items):
        item.time = next_time = item.time or next_time
    items.sort(key=attrgetter("time"))

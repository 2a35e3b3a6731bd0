"""Implements the port `Changes`: read changes from the log, with only the content that can still be read.

1. The views know what is hidden, and know it before an erasure is confirmed. So the log is only read as far as the
   views have come. If something has no row any more, only its former existence is reported (guarantee 7).
2. A follower gets each change once: a cursor contains the place in each partition. Erasures are sent whatever the
   filter, so that the follower can delete its copies.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncGenerator, Mapping, Sequence
from typing import NamedTuple, Protocol, runtime_checkable

from mnemolog.audit.fact_index import read_at
from mnemolog.audit.log_reader import Facts
from mnemolog.audit.past.history import HistoryEntry, history
from mnemolog.audit.service import OpenFacts
from mnemolog.domain.aggregates.person import PersonErasing
from mnemolog.domain.codec import decode_fact
from mnemolog.domain.erasure.owner import ErasedBelow, OwnerErased, is_visible
from mnemolog.domain.erasure.ranges import Erased
from mnemolog.domain.ports.audit import InvalidQuestion
from mnemolog.domain.ports.changes import GONE, ChangeFilter, ChangesPage, FeedItem
from mnemolog.domain.ports.storage import Row, Store
from mnemolog.domain.values import fact_lists
from mnemolog.domain.values.fact import Fact
from mnemolog.domain.values.records import CONTROL_KEY, FactRecord
from mnemolog.domain.values.schema import Json
from mnemolog.domain.values.streams import kind_of, own_id
from mnemolog.projections.views import keys
from mnemolog.projections.views.erasures import erased_owners
from mnemolog.service.audit.newest_first import (
    LoggedItem,
    cursor,
    find_page_start,
    newest_first,
    places_of,
    read_view_offsets,
)

_STRETCH = 256
_VERSIONS = 200
"""If a memory has more versions, its changes are reported without the earlier values."""
_POLL_SECONDS = 0.25
_FRESH_SECONDS = 1.0
"""How long results of a check may be used, in seconds, before it is checked again what is hidden."""
_Owner = tuple[str | None, str | None]
_NOBODY: _Owner = (None, None)


@runtime_checkable
class _ByStream(Protocol):
    """A log that can read one stream without reading the others."""

    async def stream(self, name: str) -> Sequence[FactRecord]: ...


class _FoundChange(NamedTuple):
    entry: HistoryEntry
    owner: _Owner

    def to_json(self) -> Json:
        return {**self.entry.to_json(), "agentID": self.owner[0], "invokerID": self.owner[1]}

    def fits(self, wanted: ChangeFilter) -> bool:
        if wanted.kinds and self.entry.what not in wanted.kinds:
            return False
        said = [change.after for change in self.entry.changes if isinstance(change.after, str)]
        texts = [self.entry.stream, self.entry.subject, self.entry.actor, *self.owner, *said]
        return not wanted.text or any(wanted.text.casefold() in text.casefold() for text in texts if text)


class LogChanges:
    """Reads the changes of a deployment."""

    def __init__(self, opened: OpenFacts, store: Store, partitions: int = 1) -> None:
        """`opened` opens the log; `store` has the views."""
        self._opened = opened
        self._store = store
        self._partitions = partitions

    async def page(self, wanted: ChangeFilter, before: str | None, limit: int) -> ChangesPage:
        """Return a page of changes, newest first."""
        ends = await read_view_offsets(self._store, self._partitions)
        places = find_page_start(ends, before)
        async with self._opened() as log:
            found, left = await newest_first(
                log, self._store, wanted.tenant, places, limit, lambda at, some: self._select_readable(at, some, wanted)
            )
            entries = await _render_entries(log, [one.item for one in found])
        return ChangesPage(entries, cursor(left) if any(left) else None, cursor(ends))

    async def follow(self, wanted: ChangeFilter, after: str | None, *, live: bool) -> AsyncGenerator[FeedItem, None]:
        """Yield changes, oldest first within each partition."""
        at = (
            await read_view_offsets(self._store, self._partitions)
            if after is None
            else places_of(after, self._partitions)
        )
        async with self._opened() as log:
            for partition, place in enumerate(at):
                if place > await log.end(partition):
                    message = "this cursor lies behind the end of the log: it is of another one; begin without it"
                    raise InvalidQuestion(message)
            while True:
                idle = True
                for partition, end in enumerate(await read_view_offsets(self._store, self._partitions)):
                    while at[partition] < end:
                        some, read_until = await self._read_on(log, partition, wanted.tenant, at[partition], end)
                        looked = time.monotonic()
                        found = await self._select_readable(partition, some, wanted, erasures=True)
                        entries = await _render_entries(log, [one.item for one in found])
                        for one, entry in zip(found, entries, strict=True):
                            if time.monotonic() - looked > _FRESH_SECONDS:
                                break  # the reader was slow, and something may have been hidden since: check again
                            at[partition], idle = one.offset + 1, False
                            yield FeedItem(cursor(at), entry)
                        else:
                            at[partition] = read_until
                if idle or not live:
                    yield FeedItem(cursor(at), None)
                    if not live:
                        return
                    await asyncio.sleep(_POLL_SECONDS)

    async def _read_on(
        self, log: Facts, partition: int, tenant: str, start: int, end: int
    ) -> tuple[Sequence[FactRecord], int]:
        """Return a tenant's next records in a range of offsets, and the offset at which to go on."""
        listed = fact_lists.of_tenant(tenant)
        offsets = await self._store.offsets(partition, listed, start=start, below=end, limit=_STRETCH)
        if not offsets:
            return [], end
        records = await read_at(log, partition, offsets)
        return records, (records[-1].offset if records else offsets[-1]) + 1

    async def _select_readable(
        self, partition: int, records: Sequence[FactRecord], wanted: ChangeFilter, *, erasures: bool = False
    ) -> Sequence[LoggedItem[_FoundChange]]:
        """Return the wanted changes among these records, in order, with the content that can still be read.

        With `erasures`, erasures are always included.
        """
        mine = [one for one in records if one.value is not None and one.headers.get("tenant") == wanted.tenant]
        facts = [decode_fact(one, linked=False) for one in mine if one.key != CONTROL_KEY]
        hiding = await erased_owners(self._store, [partition], wanted.tenant)  # before the rows, see there
        rows = await self._read_rows(partition, wanted.tenant, facts)
        owners = [_find_owner(fact, rows, hiding) for fact in facts]
        open_ = {(fact.stream, fact.version) for fact, owner in zip(facts, owners, strict=True) if owner is not None}
        told = [one for one in mine if (one.headers["stream"], int(one.headers["version"])) in open_]
        entries = {(one.stream, one.version): one for one in history(told) if one.erased is None}
        found = []
        for fact, owner in zip(facts, owners, strict=True):
            one = _FoundChange(entries.get((fact.stream, fact.version)) or _make_erased_entry(fact), owner or _NOBODY)
            if one.fits(wanted) or (erasures and one.entry.took):
                found.append(LoggedItem(fact.offset, fact.time, one))
        return found

    # ---- inside ------------------------------------------------------------------------------------------------------

    async def _read_rows(self, partition: int, tenant: str, facts: Sequence[Fact]) -> Mapping[str, Row]:
        """Return the rows that these facts are about, and the memory spaces that contain them, by key."""
        named = sorted({key for fact in facts for key in _list_row_keys(fact)})
        found = dict(zip(named, await self._store.rows(partition, named), strict=True))
        above = sorted({keys.space(tenant, row["space"]) for row in found.values() if row and "space" in row})
        found |= dict(zip(above, await self._store.rows(partition, above), strict=True))
        return {key: row for key, row in found.items() if row is not None}


def _list_row_keys(fact: Fact) -> Sequence[str]:
    """Return the keys of the rows that show whether a fact's content can be read."""
    kind = kind_of(fact.stream)
    tenant = fact.tenant
    identifier = own_id(fact.stream)
    entry = fact.subject.partition("/")[2]
    if fact.payload.TYPE.endswith("-deleted.v1"):
        return (keys.hidden_key(tenant, "event" if entry else kind, identifier, entry),)
    match kind:
        case "group":
            return (keys.message(tenant, entry),)
        case "session" if entry:
            return keys.session(tenant, identifier), keys.event(tenant, identifier, int(entry))
        case "memory" | "session" | "space" | "person":
            return (fact.stream,)
        case _:
            return ()


def _find_owner(fact: Fact, rows: Mapping[str, Row], hiding: ErasedBelow) -> _Owner | None:
    """Return the owner of a fact, or `_NOBODY` if it has none; None if its content must not be shown."""
    named = _list_row_keys(fact)
    if isinstance(fact.payload, Erased):
        return _NOBODY
    if isinstance(fact.payload, OwnerErased | PersonErasing) or any(
        key not in rows or "deleted" in rows[key] for key in named
    ):
        return None
    if not named or fact.payload.TYPE.endswith("-deleted.v1"):
        return _NOBODY
    row = rows[named[0]]
    if "id" not in row:
        return None
    if "invoker" in row:
        return (row["agent"], row["invoker"]) if is_visible(row, hiding) else None
    if "space" in row:
        space = rows.get(keys.space(fact.tenant, row["space"]), {})
        return (None, space["user"]) if "id" in space else None
    return None, row["user"]


def _make_erased_entry(fact: Fact) -> HistoryEntry:
    at = (fact.stream, fact.version, fact.slot, fact.ordinal, fact.subject, GONE)
    return HistoryEntry(*at, str(fact.source), fact.time, None, fact.command)


async def _render_entries(log: Facts, found: Sequence[_FoundChange]) -> Sequence[Json]:
    """Return entries as JSON. For changed memories, add the earlier value if the log can find it quickly."""
    known: dict[str, Mapping[int, HistoryEntry]] = {}
    told = []
    for one in found:
        entry = one.entry
        if entry.what == "memory-updated" and entry.version < _VERSIONS and isinstance(log, _ByStream):
            if entry.stream not in known:
                records = [record for record in await log.stream(entry.stream) if record.value is not None]
                known[entry.stream] = {each.version: each for each in history(records) if each.erased is None}
            entry = known[entry.stream].get(entry.version, entry)
        told.append(one._replace(entry=entry).to_json())
    return told

"""Queries: what the HTTP interfaces read from rows and indexes, in one partition or in all of them.

1. With agent and invoker, everything is in one partition. Otherwise the partitions' pages are merged by time of
   creation, then key, and counts are added.
2. The narrowest index is used, and further conditions are checked row by row. Pages are always filled up.
3. Nothing is read without its tenant, and nothing of a space without its user (guarantee 8).
"""

from __future__ import annotations

import asyncio
import heapq
from collections.abc import Sequence
from itertools import islice
from typing import Any, cast

from mnemolog.domain.erasure.owner import ErasedBelow, shown
from mnemolog.domain.ports.queries import (
    ClientRow,
    CountedPage,
    EventFilter,
    EventRow,
    Filter,
    KeyRow,
    MemoryRow,
    MessageRow,
    PageEnd,
    PolicyRow,
    SessionFilter,
    SessionRow,
    SpaceRow,
    Talk,
    ThingKind,
    TokenRow,
)
from mnemolog.domain.ports.retention import Category
from mnemolog.domain.ports.storage import Match, Row, Store
from mnemolog.domain.values.ids import parse_id, partition_of, slot_in, slot_of
from mnemolog.domain.values.records import Position
from mnemolog.projections.conversations import TalksAsked, newest_talks, talks_of
from mnemolog.projections.retention_index import StoreDue
from mnemolog.projections.stores.matching import meeting
from mnemolog.projections.views import keys as names
from mnemolog.projections.views.erasures import erased_owners

_NO_POLICY = dict.fromkeys(PolicyRow.__annotations__)


class StoreQueries:
    """Implements the port `Queries` with a store."""

    def __init__(self, store: Store, partitions: int = 1) -> None:
        """`partitions` is the store's number of partitions."""
        self._store = store
        self._partitions = partitions

    # ---- memories and messages ---------------------------------------------------------------------------------------

    async def memory(self, tenant: str, identifier: str) -> MemoryRow | None:
        """Return a memory by its id, or None."""
        return cast("MemoryRow | None", await self._shown(tenant, identifier, names.memory(tenant, identifier)))

    async def memories(
        self, tenant: str, wanted: Filter, skip: int, limit: int | None, after: PageEnd | None = None
    ) -> Sequence[MemoryRow]:
        """Return memories by time of creation, then id."""
        return cast("Sequence[MemoryRow]", await self._owned("memories", tenant, wanted, skip, limit, after))

    async def count_memories(self, tenant: str, wanted: Filter) -> int:
        """Count memories."""
        return await self._count_owned("memories", tenant, wanted)

    async def message(self, tenant: str, identifier: str) -> MessageRow | None:
        """Return a message by its id, or None."""
        return cast("MessageRow | None", await self._shown(tenant, identifier, names.message(tenant, identifier)))

    async def messages(
        self, tenant: str, wanted: Filter, skip: int, limit: int | None, after: PageEnd | None = None
    ) -> Sequence[MessageRow]:
        """Return messages by time of creation, then id."""
        return cast("Sequence[MessageRow]", await self._owned("messages", tenant, wanted, skip, limit, after))

    async def latest_messages(self, tenant: str, wanted: Filter, last: int) -> Sequence[MessageRow]:
        """Return the last messages of one agent and invoker, in the order in which they were created."""
        (partition,), index, rest = self._narrowest("messages", tenant, wanted)
        hiding = await self._hiding([partition], tenant, wanted)
        page = await self._store.page(partition, index, limit=last, newest_first=True, matches=rest)
        return cast("Sequence[MessageRow]", [row for _, _, row in page if shown(row, hiding)][::-1])

    async def talks(self, tenant: str, wanted: Filter, limit: int, after: PageEnd | None = None) -> Sequence[Talk]:
        """Return the conversations of an invoker, the one with the newest message first."""
        partitions, index, _ = self._narrowest("messages", tenant, wanted)
        below = None if after is None else (after.created, names.message(tenant, after.id))
        if await self._hiding(partitions, tenant, wanted):
            talks = talks_of(await self.messages(tenant, wanted, 0, None), below, tenant)[:limit]
        else:
            talks = await newest_talks(self._store, partitions, TalksAsked(tenant, index, limit, below))
        return [
            talk._replace(title=await self.title(tenant, talk.last["agent"], talk.last["invoker"], talk.last["group"]))
            for talk in talks
        ]

    async def title(self, tenant: str, agent: str, invoker: str, group: str) -> str | None:
        """Return the title that a conversation was given last, or None."""
        partition = self._of_slot(slot_of(tenant, agent, invoker))
        index = names.titles(tenant, agent, invoker, group)
        page = await self._store.page(partition, index, limit=1, newest_first=True)
        row = await self.message(tenant, page[0][2]["id"]) if page else None  # None while its owner is being erased
        return row["title"] if row else None

    async def count_messages(self, tenant: str, wanted: Filter) -> int:
        """Count messages."""
        return await self._count_owned("messages", tenant, wanted)

    async def policy(self, tenant: str) -> PolicyRow:
        """Return the retention policy; if it was never set, one that keeps everything."""
        (row,) = await self._store.rows(self._of_slot(slot_of(tenant)), [names.policy(tenant)])
        return cast("PolicyRow", _NO_POLICY | dict(row or {}))

    # ---- spaces, sessions, events ------------------------------------------------------------------------------------

    async def space(self, tenant: str, user: str | None, identifier: str) -> SpaceRow | None:
        """Return a space by its id, or None; with `user`, only if it belongs to that user."""
        row = await self._by_id(identifier, names.space(tenant, identifier))
        return cast("SpaceRow", row) if row and user in {None, row["user"]} else None

    async def spaces(
        self, tenant: str, user: str | None, key: str | None, skip: int, limit: int
    ) -> CountedPage[SpaceRow]:
        """Return a user's spaces, or with None everybody's, by time of creation."""
        index = names.index("spaces", tenant) if user is None else names.index("spaces", tenant, user)
        matches = _equal(deduplication_key=key)
        everywhere = range(self._partitions)
        items = await self._merged(everywhere, index, matches, skip, limit)
        total = await self._summed(everywhere, index, matches)
        return CountedPage(cast("Sequence[SpaceRow]", items), total)

    async def session(self, tenant: str, space: str, identifier: str) -> SessionRow | None:
        """Return a session of this space, or None."""
        row = await self._by_id(identifier, names.session(tenant, identifier))
        return cast("SessionRow", row) if row and row["space"] == space else None

    async def sessions(
        self, tenant: str, space: str, wanted: SessionFilter, skip: int, limit: int
    ) -> CountedPage[SessionRow]:
        """Return the sessions of a space by time of creation."""
        partition = self._of_id(space)
        if partition is None:
            return CountedPage([], 0)
        index = names.index("sessions", tenant, space)
        matches = _equal(deduplication_key=wanted.deduplication_key)
        if not wanted.participants and not wanted.description:
            rows = await self._store.page(partition, index, skip=skip, limit=limit, matches=matches)
            total = await self._store.count(partition, index, matches)
            return CountedPage(cast("Sequence[SessionRow]", [row for _, _, row in rows]), total)
        found = [row for _, _, row in await self._store.page(partition, index, matches=matches) if _fits(row, wanted)]
        return CountedPage(cast("Sequence[SessionRow]", found[skip : skip + limit]), len(found))

    async def events(self, tenant: str, session: str, wanted: EventFilter) -> CountedPage[EventRow]:
        """Return events of a session, ascending by sequence id."""
        partition = self._of_id(session)
        if partition is None:
            return CountedPage([], 0)
        kind = ("type", wanted.type) if wanted.type is not None else ()
        index = names.index("events", tenant, session, *kind)
        if wanted.last is None:
            rows = await self._store.page(partition, index, skip=wanted.skip, limit=wanted.limit)
        else:
            rows = (await self._store.page(partition, index, limit=wanted.last, newest_first=True))[::-1]
        total = await self._store.count(partition, index)
        return CountedPage(cast("Sequence[EventRow]", [row for _, _, row in rows]), total)

    async def extractions(self, tenant: str, space: str, skip: int, limit: int) -> CountedPage[SessionRow]:
        """Return the sessions of a space whose memories are to be extracted, longest waiting first."""
        partition = self._of_id(space)
        if partition is None:
            return CountedPage([], 0)
        index, matches = names.index("extractions", tenant), _equal(space=space)
        rows = await self._store.page(partition, index, skip=skip, limit=limit, matches=matches)
        total = await self._store.count(partition, index, matches)
        return CountedPage(cast("Sequence[SessionRow]", [row for _, _, row in rows]), total)

    async def older(self, tenant: str, category: Category, before: int) -> int:
        """Count a tenant's memories or messages that were created before an instant."""
        return await StoreDue(self._store, self._partitions).older(tenant, category, before)

    async def live(self, tenant: str, kind: ThingKind, identifier: str) -> bool:
        """Return whether the tenant has this thing, and it is not hidden."""
        match kind:
            case "memory":
                return await self.memory(tenant, identifier) is not None
            case "message":
                return await self.message(tenant, identifier) is not None
            case "session" | "space":
                return await StoreDue(self._store, self._partitions).row(tenant, kind, identifier) is not None

    async def user_of(self, tenant: str, kind: ThingKind, identifier: str) -> str | None:
        """Return the user to whom a thing belongs, or None if it does not exist or is hidden."""
        match kind:
            case "memory" | "message":
                kept = await (self.memory if kind == "memory" else self.message)(tenant, identifier)
                return kept["invoker"] if kept else None
            case "session":
                session = await self._by_id(identifier, names.session(tenant, identifier))
                identifier = session["space"] if session else ""
            case "space":
                pass
        space = await self.space(tenant, None, identifier)
        return space["user"] if space else None

    async def count_spaces(self, tenant: str) -> int:
        """Count all spaces of the tenant that are not hidden."""
        return await StoreDue(self._store, self._partitions).count_spaces(tenant)

    async def event_rows(self, tenant: str, session: str, sequences: Sequence[int]) -> Sequence[EventRow | None]:
        """Return the events with these sequence ids, in this order, None for those that do not exist."""
        partition = self._of_id(session)
        if partition is None:
            return [None] * len(sequences)
        rows = await self._store.rows(partition, [names.event(tenant, session, n) for n in sequences])
        return cast("Sequence[EventRow | None]", rows)

    # ---- credentials -------------------------------------------------------------------------------------------------

    async def clients(self, identifier: str) -> Sequence[ClientRow]:
        """Return the valid clients with this id: at most one for each tenant."""
        rows = await self._merged(range(self._partitions), names.index("client", identifier), (), 0, None)
        return cast("Sequence[ClientRow]", rows)

    async def token(self, sha256: str) -> TokenRow | None:
        """Return the valid API token with this hash, or None."""
        rows = await self._merged(range(self._partitions), names.index("token", sha256), (), 0, 1)
        return cast("TokenRow", rows[0]) if rows else None

    async def all_clients(self) -> Sequence[ClientRow]:
        """Return every valid client of every tenant, for the operator."""
        rows = await self._merged(range(self._partitions), names.index("clients"), (), 0, None)
        return cast("Sequence[ClientRow]", rows)

    async def all_tokens(self) -> Sequence[TokenRow]:
        """Return every valid API token of every tenant, for the operator."""
        rows = await self._merged(range(self._partitions), names.index("tokens"), (), 0, None)
        return cast("Sequence[TokenRow]", rows)

    async def keys(self, identifier: str) -> Sequence[KeyRow]:
        """Return the valid keys with this id: at most one for each tenant."""
        rows = await self._merged(range(self._partitions), names.index("key", identifier), (), 0, None)
        return cast("Sequence[KeyRow]", rows)

    async def all_keys(self) -> Sequence[KeyRow]:
        """Return every valid key of every tenant, for the operator."""
        rows = await self._merged(range(self._partitions), names.index("keys"), (), 0, None)
        return cast("Sequence[KeyRow]", rows)

    async def reached(self, position: Position, slot: int) -> bool:
        """Return whether the views of a slot's partition include everything up to a position of its command log."""
        checkpoint = await self._store.reached(self._of_slot(slot))
        return checkpoint is not None and checkpoint.position >= position

    # ---- inside ------------------------------------------------------------------------------------------------------

    def _of_slot(self, slot: int) -> int:
        return partition_of(slot, self._partitions)

    def _of_id(self, identifier: str) -> int | None:
        known = parse_id(identifier)
        return None if known is None else self._of_slot(slot_in(known))

    async def _by_id(self, identifier: str, key: str) -> Row | None:
        partition = self._of_id(identifier)
        if partition is None:
            return None
        (row,) = await self._store.rows(partition, [key])
        return row if row and "id" in row else None

    async def _shown(self, tenant: str, identifier: str, key: str) -> Row | None:
        partition = self._of_id(identifier)
        hiding = await erased_owners(self._store, [partition], tenant) if partition is not None else {}
        row = await self._by_id(identifier, key)
        return row if row and shown(row, hiding) else None

    def _narrowest(self, what: str, tenant: str, wanted: Filter) -> tuple[Sequence[int], str, tuple[Match, ...]]:
        """Return the partitions and the index for a filter, and the conditions left to check row by row."""
        agent, invoker, group = wanted.agent, wanted.invoker, wanted.group
        rest = _equal(role=wanted.role) + wanted.contains + meeting(wanted.where)
        if wanted.given is not None:
            owned = _equal(agent=agent, invoker=invoker, group=group)
            return range(self._partitions), names.answers(tenant, wanted.given), owned + rest
        if agent is not None and invoker is not None:
            here = (self._of_slot(slot_of(tenant, agent, invoker)),)
            if group is not None:
                return here, names.index(what, tenant, "group", agent, invoker, group), rest
            if wanted.key is not None:
                return here, names.index(what, tenant, "key", agent, invoker, wanted.key), rest
            return here, names.index(what, tenant, "owner", agent, invoker), rest
        rest = _equal(group=group, key=wanted.key) + rest
        everywhere = range(self._partitions)
        if agent is not None:
            return everywhere, names.index(what, tenant, "agent", agent), rest
        if invoker is not None:
            return everywhere, names.index(what, tenant, "invoker", invoker), rest
        return everywhere, names.index(what, tenant), rest

    async def _owned(
        self, what: str, tenant: str, wanted: Filter, skip: int, limit: int | None, after: PageEnd | None = None
    ) -> Sequence[Row]:
        partitions, index, rest = self._narrowest(what, tenant, wanted)
        hiding = await self._hiding(partitions, tenant, wanted)
        key = names.memory if what == "memories" else names.message
        behind = None if after is None else (after.created, key(tenant, after.id))
        if not hiding:
            return await self._merged(partitions, index, rest, skip, limit, behind)
        rows = [row for row in await self._merged(partitions, index, rest, 0, None, behind) if shown(row, hiding)]
        return rows[skip : None if limit is None else skip + limit]

    async def _count_owned(self, what: str, tenant: str, wanted: Filter) -> int:
        partitions, index, rest = self._narrowest(what, tenant, wanted)
        if await self._hiding(partitions, tenant, wanted):
            return len(await self._owned(what, tenant, wanted, 0, None))
        return await self._summed(partitions, index, rest)

    async def _hiding(self, partitions: Sequence[int], tenant: str, wanted: Filter) -> ErasedBelow:
        """Return the erasures under way that may hide some of the wanted rows."""
        hiding = await erased_owners(self._store, partitions, tenant)
        return {
            (agent, invoker): below
            for (agent, invoker), below in hiding.items()
            if wanted.agent in {None, agent} and wanted.invoker in {None, invoker}
        }

    async def _merged(
        self,
        partitions: Sequence[int],
        index: str,
        matches: tuple[Match, ...],
        skip: int,
        limit: int | None,
        after: tuple[int, str] | None = None,
    ) -> Sequence[Row]:
        if len(partitions) == 1:
            page = await self._store.page(partitions[0], index, skip=skip, limit=limit, matches=matches, after=after)
            return [row for _, _, row in page]
        enough = None if limit is None else skip + limit
        pages = await asyncio.gather(
            *(self._store.page(p, index, limit=enough, matches=matches, after=after) for p in partitions)
        )
        merged = heapq.merge(*pages, key=lambda entry: entry[:2])
        return [row for _, _, row in islice(merged, skip, enough)]

    async def _summed(self, partitions: Sequence[int], index: str, matches: tuple[Match, ...]) -> int:
        return sum(await asyncio.gather(*(self._store.count(p, index, matches) for p in partitions)))


def _equal(**fields: str | None) -> tuple[Match, ...]:
    return tuple(Match(field, text, "equals") for field, text in fields.items() if text is not None)


def _fits(row: Row, wanted: SessionFilter) -> bool:
    if wanted.participants and not set(wanted.participants) & set(cast("list[Any]", row["participants"])):
        return False
    return not wanted.description or wanted.description.casefold() in (row["description"] or "").casefold()

"""Cache the messages withdrawn by large undos, so that searches can skip them without reading them.

1. Withdrawals are only visible in rows, not in blocks. Once searches have read enough messages from one undo, all of
   the owner's messages in that undo are looked up and cached.
2. Reversing the undo reinstates its messages, so each search checks whether the reversal has changed since the lookup.
3. Messages abandoned by an edit return when the edit is undone, but we can't derive that undo's id. Each search
   therefore checks the oldest and newest messages. It also checks a rotating sample, since undoing one writer's changes
   may affect neither end.

A *reversal* is the undo of an undo. An *abandonment* is the undo by which an edit drops a branch of a conversation.

Without the cache, a context takes about 40% more CPU time after an undo of 400 of a user's 450 messages.
"""

from __future__ import annotations

from collections import defaultdict, deque
from collections.abc import Iterable
from itertools import islice
from typing import NamedTuple

from mnemolog.domain.aggregates.undo import is_abandonment, name_reversal
from mnemolog.domain.ports.storage import Row, Scope, Store
from mnemolog.projections.merging import Place
from mnemolog.projections.messages.table import MessageTable
from mnemolog.projections.owner_paging import match_fields
from mnemolog.projections.views import keys

_LARGE_UNDO_MESSAGES = 16
"""For smaller undos, reading the messages directly is as cheap as checking the reversal."""
_PAGE_ROWS, _ROTATING_PROBES = 500, 6
"""The page size, and how many abandoned messages each search samples besides the oldest and newest."""


class _LargeUndo(NamedTuple):
    """The messages withdrawn by a large undo. `reversed_until` lets us detect a later reversal."""

    places: list[int]
    reversed_until: Place | None
    unprobed: deque[int]
    """The same positions as `places`, with the least recently checked first."""


class Withdrawals:
    """Tracks the known withdrawn messages of one table. All coroutines can raise Unavailable."""

    def __init__(self, store: Store, partition: int, scope: Scope, table: MessageTable) -> None:
        self._store = store
        self._partition = partition
        self._scope = scope
        self._table = table
        self._met_ids: dict[str, set[str]] = defaultdict(set)
        """Maps each undo that is not yet considered large to the withdrawn messages seen so far."""
        self._large_undos: dict[str, _LargeUndo] = {}

    async def list_places(self) -> list[int]:
        """Return the positions of messages that are known to be withdrawn."""
        places: list[int] = []
        for undo_id, undo in list(self._large_undos.items()):
            if await self._is_unchanged(undo_id, undo):
                places += undo.places
            else:
                self._large_undos.pop(undo_id, None)
        return places

    async def record_rows(self, rows: Iterable[Row]) -> list[int]:
        """Track withdrawn rows. If this reveals a large undo, return the positions of all its messages."""
        undo_ids = set()
        for row in rows:
            if row.get("withdrawn") and (undo_id := row.get("undo")):
                self._met_ids[undo_id].add(row["id"])
                undo_ids.add(undo_id)
        places: list[int] = []
        for undo_id in undo_ids:
            if len(self._met_ids.get(undo_id, ())) >= _LARGE_UNDO_MESSAGES:
                del self._met_ids[undo_id]
                undo = self._large_undos[undo_id] = await self._read_undo(undo_id)
                places += undo.places
        return places

    async def _is_unchanged(self, undo_id: str, undo: _LargeUndo) -> bool:
        if await self._read_reversal(undo_id) != undo.reversed_until:
            return False
        if not is_abandonment(undo_id) or not undo.places:
            return True

        probes = {undo.places[0], undo.places[-1], *islice(undo.unprobed, _ROTATING_PROBES)}
        undo.unprobed.rotate(-_ROTATING_PROBES)
        row_keys = [keys.message(self._scope.tenant, self._table.ids[place]) for place in probes]
        return all(row and row.get("withdrawn") for row in await self._store.rows(self._partition, row_keys))

    async def _read_undo(self, undo_id: str) -> _LargeUndo:
        """Look up an undo's messages in the owner's index, because the undo's index may include many other users."""
        reversed_until = await self._read_reversal(undo_id)
        index = keys.by_owner("messages", *self._scope)

        ids: set[str] = set()
        after: Place | None = None
        while True:
            page = await self._store.page(
                self._partition, index, limit=_PAGE_ROWS, matches=match_fields(undo=undo_id), after=after
            )
            ids.update(row["id"] for _, _, row in page if row.get("withdrawn"))
            if len(page) < _PAGE_ROWS:
                break
            after = page[-1][:2]

        places = [place for place, identifier in enumerate(self._table.ids) if identifier in ids]
        return _LargeUndo(places, reversed_until, deque(places))

    async def _read_reversal(self, undo_id: str) -> Place | None:
        tenant = self._scope.tenant
        index = keys.undone(tenant, name_reversal(tenant, undo_id))
        page = await self._store.page(self._partition, index, limit=1, newest_first=True)
        return page[0][:2] if page else None

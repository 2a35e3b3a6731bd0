"""Find the sequence ids around one event of a session, at a cost that does not grow with the session.

Withdrawn and soft-deleted events count like any other, so an undo does not move a window. Erased events do not count,
so a window is not empty just because a long run of them was erased.
"""

from __future__ import annotations

from typing import NamedTuple

from mnemolog.domain.ports.storage import NO_END, Store
from mnemolog.projections.views import keys


class Window(NamedTuple):
    """An inclusive range of sequence ids. `first` or `last` is None if the session has no events beyond that end."""

    first: int | None
    last: int | None


class SessionEvents:
    """Reads the indexes of one session's events."""

    def __init__(self, store: Store, partition: int, tenant: str, session: str) -> None:
        self._store = store
        self._partition = partition
        self._tenant = tenant
        self._session = session

    async def count(self) -> tuple[int, int]:
        """Return the numbers of visible and withdrawn events in the session."""
        listed, withdrawn = keys.stored_events(self._tenant, self._session)
        return await self._store.count(self._partition, listed), await self._store.count(self._partition, withdrawn)

    async def find_window(self, anchor: int, size: int) -> Window:
        """Return the window with `size` events up to the sequence id `anchor`, and `size` events after it."""
        earlier = await self._list(anchor + 1, size + 1, backwards=True)
        later = await self._list(anchor + 1, size + 1, backwards=False)
        first, last = (side[size - 1] if len(side) > size else None for side in (earlier, later))
        return Window(first, last)

    async def find_last(self) -> int:
        """Return the sequence id of the session's last event, or -1 if it has none."""
        return max(await self._list(NO_END, 1, backwards=True), default=-1)

    async def find_last_at(self, time: int) -> int:
        """Use binary search to find the last sequence id that had been stored by a time (µs). Return -1 if none had."""
        low, high = 0, await self.find_last() + 1
        while low < high:
            middle = (low + high) // 2
            following = min(await self._list(middle, 1, backwards=False), default=high)
            stored = await self.read_time(following) if following < high else None
            low, high = (following + 1, high) if stored is not None and stored <= time else (low, middle)
        return low - 1

    async def read_time(self, sequence: int) -> int | None:
        """Return when an event was stored (µs), or None if it does not exist."""
        (row,) = await self._store.rows(self._partition, [keys.event(self._tenant, self._session, sequence)])
        return row.get("stored") if row else None

    async def _list(self, start: int, limit: int, *, backwards: bool) -> list[int]:
        """Return up to `limit` sequence ids, going up from `start`, or down from just below `start` if `backwards`."""
        indexes = *keys.stored_events(self._tenant, self._session), keys.deleted_events(self._tenant, self._session)
        sequences = {
            sequence
            for index in indexes
            for sequence, _ in await self._store.places(
                self._partition, index, limit=limit, newest_first=backwards, after=(start, "")
            )
        }
        return sorted(sequences, reverse=backwards)[:limit]

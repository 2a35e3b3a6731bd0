"""List and count current or retired memories.

Retired memories have indexes of their own. Expired ones stay among the current until the retention worker comes, so
each read first looks for these few, and treats them as retired.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from mnemolog.domain.erasure.owner import is_visible
from mnemolog.domain.ports.queries import Filter, is_current
from mnemolog.domain.ports.storage import Row, Store
from mnemolog.projections.owned import OwnedRows, Place, gather, match_fields, select_owned
from mnemolog.projections.stores.matching import build_matches, fits
from mnemolog.projections.views import keys


@dataclass(frozen=True, slots=True)
class SelectedMemories:
    """The memories that a filter selects at the time `now` (µs)."""

    store: Store
    partitions: int
    tenant: str
    wanted: Filter
    now: int

    async def page(self, skip: int, limit: int | None, after: Place | None) -> Sequence[Row]:
        """Return rows by time of creation, then id."""
        listed, end = await self._select("memories"), None if limit is None else skip + limit
        if self.wanted.retired is False:
            rows = await listed.page(skip, limit, after)
            if not skip and all(is_current(row, self.now) for row in rows):
                return rows
            if not (overdue := await self._find_overdue(listed)) and all(is_current(row, self.now) for row in rows):
                return rows
            rows = await listed.page(0, None if end is None else end + len(overdue), after)
            return [row for row in rows if is_current(row, self.now)][skip:end]
        rows = await (self._find_overdue(listed) if self.wanted.retired else listed.page(0, end, after))
        retired = await (await self._select("retired")).page(0, end, after)
        by_place = {(row["created"], keys.memory(self.tenant, row["id"])): row for row in (*rows, *retired)}
        return [by_place[place] for place in sorted(by_place) if after is None or place > after][skip:end]

    async def count(self) -> int:
        """Count the rows."""
        listed = await self._select("memories")
        if self.wanted.retired is False:
            return await listed.count() - len(await self._find_overdue(listed))
        others = len(await self._find_overdue(listed)) if self.wanted.retired else await listed.count()
        return others + await (await self._select("retired")).count()

    async def _select(self, what: str) -> OwnedRows:
        return await select_owned(self.store, self.partitions, what, self.tenant, self.wanted)

    async def _find_overdue(self, listed: OwnedRows) -> Sequence[Row]:
        """Return those of the listed rows that have expired."""
        wanted, hidden = self.wanted, listed.hidden
        found = await gather(map(self._read_overdue, {source.partition for source in listed.sources}))
        matches = match_fields(agent=wanted.agent, invoker=wanted.invoker, key=wanted.key)
        matches += wanted.contains + build_matches(wanted.where)
        return [row for rows in found for row in rows if "id" in row and fits(row, matches) and is_visible(row, hidden)]

    async def _read_overdue(self, partition: int) -> Sequence[Row]:
        page = await self.store.page(
            partition, keys.expiry_index(self.tenant), newest_first=True, after=(self.now + 1, "")
        )
        return [row for _, _, row in page]

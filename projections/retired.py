"""List and count current or retired memories.

Retired memories have their own indexes. Expired memories stay in the current indexes until the retention worker moves
them, so each read looks for these few and treats them as retired. A person's pinned memories have a separate index,
because every context reads them.
"""

from __future__ import annotations

import operator
from collections.abc import Sequence
from dataclasses import dataclass
from itertools import compress

from mnemolog.domain.erasure.owner import is_visible
from mnemolog.domain.ports.queries import Filter, is_current
from mnemolog.domain.ports.storage import Match, Row, Store
from mnemolog.domain.values.ids import partition_of
from mnemolog.projections.merging import Place, Source, gather
from mnemolog.projections.owner_paging import FilteredRows, find_slots, match_fields, read_visible_rows, select_owned
from mnemolog.projections.scans import check_matches
from mnemolog.projections.stores.matching import build_matches
from mnemolog.projections.views import keys

_STEP_ROWS = 500


@dataclass(frozen=True, slots=True)
class SelectedMemories:
    """The memories that a filter selects at the time `now` (µs).

    `wanted.retired` has three values: False selects current memories, True retired ones, and None both. A memory is
    *overdue* if it has expired, but is still in the current indexes.
    """

    store: Store
    partitions: int
    tenant: str
    wanted: Filter
    now: int

    async def page(self, skip: int, limit: int | None, after: Place | None) -> Sequence[Row]:
        """Return a page of rows, ordered by creation time and then by id."""
        if self.wanted.pinned is None:
            return await self._read_page(skip, limit, after)

        end = None if limit is None else skip + limit
        if self.wanted.pinned and self.wanted.invoker is not None:
            return self._sort(await self._read_pinned(self.wanted.invoker), after)[skip:end]

        # There is no index for this filter, so read and filter pages until there are enough rows.
        rows: list[Row] = []
        while (end is None or len(rows) < end) and (batch := await self._read_page(0, _STEP_ROWS, after)):
            rows += [row for row in batch if row.get("pinned", False) == self.wanted.pinned]
            after = self._place(batch[-1])
        return rows[skip:end]

    async def _read_pinned(self, invoker: str) -> list[Row]:
        slots = await find_slots(self.store, self.partitions, self.tenant, invoker, self.wanted.agent)
        sources = [
            Source(partition_of(slot, self.partitions), keys.pinned(self.tenant, slot), self._list_matches())
            for slot in slots
        ]
        rows = await read_visible_rows(self.store, self.tenant, sources)
        if self.wanted.retired is None:
            return rows
        wants_current = not self.wanted.retired
        return [row for row in rows if is_current(row, self.now) == wants_current]

    async def _read_page(self, skip: int, limit: int | None, after: Place | None) -> Sequence[Row]:
        """Return a page, ignoring `wanted.pinned`."""
        selection = await self._select("memories")
        if self.wanted.retired is False:
            return await self._read_current(selection, skip, limit, after)

        # Merge the retired rows with the overdue ones, or with all current rows if both kinds are wanted.
        end = None if limit is None else skip + limit
        if self.wanted.retired:
            rows = await self._find_overdue(selection)
        else:
            rows = await selection.page(0, end, after)
        retired = await self._select("retired")
        retired_rows = await retired.page(0, end, after)
        return self._sort([*rows, *retired_rows], after)[skip:end]

    async def _read_current(
        self, selection: FilteredRows, skip: int, limit: int | None, after: Place | None
    ) -> Sequence[Row]:
        """Return a page of current memories, skipping any that have expired but are not retired yet."""
        rows = await selection.page(skip, limit, after)
        are_all_current = all(is_current(row, self.now) for row in rows)
        if are_all_current and not skip:
            return rows
        overdue = await self._find_overdue(selection)
        if are_all_current and not overdue:
            return rows

        # Expired rows could shift the page, so read from the start, and fetch one extra row for each of them.
        longer_limit = None if limit is None else skip + limit + len(overdue)
        current = [row for row in await selection.page(0, longer_limit, after) if is_current(row, self.now)]
        return current[skip:][:limit]

    def _sort(self, rows: Sequence[Row], after: Place | None) -> list[Row]:
        """Deduplicate and sort the rows, keeping only those after the cursor `after`."""
        by_place = {self._place(row): row for row in rows}
        places = sorted(by_place, reverse=self.wanted.newest_first)
        if after is not None:
            follows = operator.lt if self.wanted.newest_first else operator.gt
            places = [place for place in places if follows(place, after)]
        return [by_place[place] for place in places]

    async def count(self) -> int:
        """Count the rows."""
        if self.wanted.pinned is not None:
            return len(await self.page(0, None, None))

        selection = await self._select("memories")
        if self.wanted.retired is False:
            return await selection.count() - len(await self._find_overdue(selection))

        # Expired rows count as retired even while they are still in the current indexes.
        unmoved_count = len(await self._find_overdue(selection)) if self.wanted.retired else await selection.count()
        return unmoved_count + await (await self._select("retired")).count()

    def _place(self, row: Row) -> Place:
        return row["created"], keys.memory(self.tenant, row["id"])

    def _list_matches(self) -> tuple[Match, ...]:
        row_filter = self.wanted
        matches = match_fields(agent=row_filter.agent, invoker=row_filter.invoker, key=row_filter.key)
        return matches + row_filter.contains + build_matches(row_filter.where)

    async def _select(self, kind: str) -> FilteredRows:
        return await select_owned(self.store, self.partitions, kind, self.tenant, self.wanted)

    async def _find_overdue(self, selection: FilteredRows) -> Sequence[Row]:
        """Return the selected rows that have expired but are not retired yet."""
        hidden = selection.hidden
        overdue_by_partition = await gather(map(self._read_overdue, {source.partition for source in selection.sources}))
        rows = [row for rows in overdue_by_partition for row in rows if "id" in row and is_visible(row, hidden)]
        return list(compress(rows, await check_matches(self._list_matches(), rows)))

    async def _read_overdue(self, partition: int) -> Sequence[Row]:
        """Return all of the tenant's expired rows in a partition that have not been retired yet."""
        page = await self.store.page(
            partition, keys.expiry_index(self.tenant), newest_first=True, after=(self.now + 1, "")
        )
        return [row for _, _, row in page]

"""Find the few memories that can be the hits of a search in the past, so that only their facts need to be read.

A memory that has not changed since then has the vector that it had, and today's search ranks it. To its best hits come
all memories that have changed or are retired now.
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from dataclasses import dataclass

from mnemolog.domain.ports.queries import Filter, Queries, is_current
from mnemolog.domain.ports.search import Search
from mnemolog.domain.ports.storage import Row, Scope, Store
from mnemolog.domain.values.errors import Unavailable
from mnemolog.domain.values.ids import partition_of, slot_of
from mnemolog.projections.views import keys

_FEW = 16
_STEP = 500


@dataclass(frozen=True, slots=True)
class PastShortlist:
    """Makes shortlists from the views and the search index."""

    store: Store
    partitions: int
    queries: Queries
    search: Search

    async def __call__(self, scope: Scope, query: str, top: int, time: int) -> Collection[str]:
        """Return ids among which are the `top` hits at a time (µs)."""
        partition, by_age = partition_of(slot_of(*scope), self.partitions), keys.by_owner("memories", *scope)
        rows = [row for _, _, row in await self.store.page(partition, by_age, limit=top + _FEW)]
        if len(rows) == top + _FEW and rows[-1]["created"] <= time:
            try:
                rows = await self._search_unchanged(scope, query, top, time)
            except Unavailable:
                rows = await self._read_while(partition, by_age, lambda row: row["created"] <= time, newest_first=False)
            # After the search, so that a memory which changes meanwhile is not missed by both.
            by_change = keys.index("changed", *scope)
            rows += await self._read_while(partition, by_change, lambda row: row["updated"] > time, newest_first=True)
        rows += await self.queries.memories(scope.tenant, Filter(scope.agent, scope.invoker, retired=True), 0, None)
        return {row["id"] for row in rows if row["created"] <= time}

    async def _search_unchanged(self, scope: Scope, query: str, top: int, time: int) -> list[Row]:
        """Return today's best hits, until `top` of them are as they were."""
        wanted = top
        while True:
            rows: list[Row] = [hit.memory for hit in await self.search.search(scope, query, 0.0, wanted)]
            same = [row for row in rows if row["updated"] <= time and "moved" not in row and is_current(row, time)]
            if len(same) >= top:
                return rows[: rows.index(same[top - 1]) + 1]
            if len(rows) < wanted:
                return rows
            wanted *= 4

    async def _read_while(
        self, partition: int, index: str, wanted: Callable[[Row], bool], *, newest_first: bool
    ) -> list[Row]:
        rows, after, size = list[Row](), None, _FEW
        while page := await self.store.page(partition, index, limit=size, after=after, newest_first=newest_first):
            rows += [row for _, _, row in page if wanted(row)]
            if not wanted(page[-1][2]):
                break
            after, size = page[-1][:2], min(4 * size, _STEP)
        return rows

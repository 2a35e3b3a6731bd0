"""Check whether the index is up to date for one scope, even if it lags for others.

1. Usually the index has passed the scope's last change, and nothing else is checked.
2. Otherwise, memories changed since the checkpoint are looked up in the index, because the indexer prioritises a few
   short texts per owner.

A *scope* is a tenant, an agent and a user. The index's *checkpoint* is the log offset of the next fact to index.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Awaitable, Callable, Sequence

from mnemolog.domain.ports.storage import Row, Scope, Store, Vectors
from mnemolog.projections.views import keys

WaitIndexed = Callable[[int, int, float], Awaitable[bool]]
"""A callback that waits for the index to reach a fact offset.

It takes the partition, offset and timeout, and returns False on timeout.
"""

_USUAL_LOOKUPS, _MOST_LOOKUPS = 16, 256
"""The usual and maximum number of memories to look up. If more have changed, a search waits for the index instead."""
_POLL_SECONDS = 0.1


class Freshness:
    """Checks whether the vector index is up to date for a scope."""

    def __init__(self, store: Store, vectors: Vectors, indexed: WaitIndexed) -> None:
        """`indexed` waits for the index to reach an offset."""
        self._store = store
        self._vectors = vectors
        self._indexed = indexed

    async def wait_until_fresh(
        self, partition: int, scope: Scope, offset: int, vector: Sequence[float], seconds: float = 0.0
    ) -> bool:
        """Wait up to `seconds` for a scope's texts to be indexed up to an offset. Return False on timeout.

        `vector` can be any vector. The index just needs one for lookups.
        """
        loop = asyncio.get_running_loop()
        deadline = loop.time() + seconds
        wait = 0.0  # Don't wait the first time, since this scope may be up to date even if the index lags.
        while not await self._indexed(partition, offset, wait):
            if not await self.count_missing(partition, scope, vector, before=offset):
                return True
            wait = min(deadline - loop.time(), _POLL_SECONDS)
            if wait <= 0:
                return False
        return True

    async def count_missing(
        self, partition: int, scope: Scope, vector: Sequence[float], before: float = math.inf
    ) -> int:
        """Count the memories in a scope that changed before an offset but are not indexed yet.

        If there are many, the count may include some that were indexed early or changed later.
        """
        index = keys.index("changed", *scope)
        checkpoint = await self._vectors.checkpoint(partition) or 0

        # Read the latest changes, plus one extra entry to detect whether there are more. The scores are fact offsets.
        for limit in (_USUAL_LOOKUPS, _MOST_LOOKUPS):
            entries = await self._store.page(partition, index, limit=limit + 1, newest_first=True)
            if sum(offset >= checkpoint for offset, _, _ in entries) <= limit:
                changed_rows = [row for offset, _, row in entries if checkpoint <= offset < before]
                if missing := await self._find_missing(scope, vector, changed_rows):
                    # Recheck the rows, because a memory may have been changed or deleted in the meantime.
                    rows = await self._store.rows(partition, [key for _, key, row in entries if row["id"] in missing])
                    return sum(row is not None and row["text_version"] == missing[row["id"]] for row in rows)
                return 0

        # Too many memories have changed to look them up, so assume that none are indexed.
        return await self._count_behind(partition, index, checkpoint)

    async def _find_missing(self, scope: Scope, vector: Sequence[float], rows: Sequence[Row]) -> dict[str, int]:
        """Return the text versions that are missing from the index, keyed by memory id."""
        if not rows:
            return {}
        hits = await self._vectors.search(scope, vector, len(rows), [row["id"] for row in rows])
        return dict({(row["id"], row["text_version"]) for row in rows} - {(hit.id, hit.version) for hit in hits})

    async def _count_behind(self, partition: int, index: str, checkpoint: int) -> int:
        """Count the memories whose text was set at or after an offset, by binary search."""
        # The caller has already established this lower bound.
        low = _MOST_LOOKUPS
        high = await self._store.count(partition, index)
        while low < high:
            middle = (low + high) // 2
            page = await self._store.page(partition, index, skip=middle, limit=1, newest_first=True)
            if page and page[0][0] >= checkpoint:
                low = middle + 1
            else:
                high = middle
        return low

"""Search by meaning: wait for the index, embed the query, rank, and read the memories from the view.

1. A search waits until the index has the last change of the scope's own texts. So a new memory is found at once, and
   another tenant's import delays nobody.
2. Hits are read from the view, and dropped if the memory is gone or has another text now. So a lagging index shows
   neither erased nor old content. Later hits take their place.
3. After the search, the index must still have that change: one that was lost meanwhile would return too few.
4. Similarity is the cosine, limited to 0..1 and never rescaled; the threshold is inclusive; the best come first.

`QueryBatcher` embeds the queries of several searches together: a model needs little more time for eight short texts
   than
for one.

1. Queries that arrive while the model works form the next batch. A query never waits for others to arrive.
2. Two batches may run at once, so that a long query does not delay all others.
3. If the model fails on one query, only that one fails.
4. Everything except the model's work runs on one event loop.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from typing import NamedTuple, cast

from mnemolog.domain.erasure.owner import shown
from mnemolog.domain.ports.queries import MemoryRow
from mnemolog.domain.ports.search import FoundMemory, SearchAnswer, SearchQuestion
from mnemolog.domain.ports.storage import Embedder, Scope, Store, VectorHit, Vectors, embedded_part, reaches
from mnemolog.domain.values.errors import Unavailable
from mnemolog.domain.values.ids import partition_of, slot_of
from mnemolog.projections.finding import HybridSearch
from mnemolog.projections.vectors.freshness import Freshness, WaitIndexed
from mnemolog.projections.views import keys
from mnemolog.projections.views.erasures import erased_owners

Vector = Sequence[float]

_AT_ONCE = 2
_MOST = 32
_LONG = 1_000
"""Queries with more characters than this are embedded alone."""


class _Waiting(NamedTuple):
    text: str
    vector: asyncio.Future[Vector]


class QueryBatcher:
    """Embeds queries in batches."""

    def __init__(self, embedder: Embedder) -> None:
        """`embedder` is called on threads of its own."""
        self._embedder = embedder
        self._waiting: deque[_Waiting] = deque()
        self._busy = 0
        self._working: set[asyncio.Task[None]] = set()
        # Own threads, so that queries waiting for the model do not block other reads.
        self._threads = ThreadPoolExecutor(_AT_ONCE, thread_name_prefix="mnemolog-query")

    async def embed(self, text: str) -> Vector:
        """Return the vector of a query. Raises what the model raises."""
        mine = _Waiting(embedded_part(text), asyncio.get_running_loop().create_future())
        self._waiting.append(mine)
        if self._busy < _AT_ONCE:
            self._busy += 1
            task = asyncio.create_task(self._work())
            self._working.add(task)
            task.add_done_callback(self._working.discard)
        return await mine.vector

    async def _work(self) -> None:
        """Embed batches until no query waits."""
        try:
            while taken := self._next():
                await self._batch(taken)
        finally:
            self._busy -= 1  # no await since the queue was found empty

    async def _batch(self, taken: Sequence[_Waiting]) -> None:
        """Embed a batch. If that fails, try its queries one by one."""
        texts = [one.text for one in taken]
        try:
            vectors = await asyncio.get_running_loop().run_in_executor(self._threads, self._embedder.embed, texts)
        except Exception as error:  # noqa: BLE001 -- raised to the caller
            if len(taken) == 1:
                _settle(taken[0], error)
                return
            for one in taken:
                await self._batch([one])
        else:
            for one, vector in zip(taken, vectors, strict=True):
                _settle(one, vector)

    def _next(self) -> list[_Waiting]:
        """Return the next batch: the longest waiting queries. A long query is alone; abandoned ones are dropped."""
        taken: list[_Waiting] = []
        while self._waiting and len(taken) < _MOST:
            first = self._waiting[0]
            if first.vector.done():  # the caller was cancelled
                self._waiting.popleft()
                continue
            if taken and len(first.text) > _LONG:
                break
            taken.append(self._waiting.popleft())
            if len(first.text) > _LONG:
                break
        return taken


def _settle(one: _Waiting, result: Vector | Exception) -> None:
    """Pass the result to the caller, unless it was cancelled."""
    if one.vector.done():
        return
    if isinstance(result, Exception):
        one.vector.set_exception(result)
    else:
        one.vector.set_result(result)


class ScopedSearch:
    """Implements the port `Search`."""

    def __init__(
        self,
        store: Store,
        vectors: Vectors,
        embedder: Embedder,
        indexed: WaitIndexed,
        *,
        wait: float,
        partitions: int = 1,
        behind: Callable[[], str] = lambda: "",
    ) -> None:
        """`wait` is how many seconds to wait for the index; `behind` returns why it is not up to date."""
        self._behind = behind
        self._store = store
        self._vectors = vectors
        self._queries = QueryBatcher(embedder)
        self._fresh = Freshness(store, vectors, indexed)
        self._wait = wait
        self._partitions = partitions
        self._finding = HybridSearch(store, vectors, self._queries.embed, indexed, wait=wait, partitions=partitions)

    async def find(self, scope: Scope, question: SearchQuestion) -> SearchAnswer:
        """Return the best memories for a query, by meaning and words."""
        return await self._finding.find(scope, question)

    def behind(self) -> str:
        """Return why some memories cannot be searched by meaning yet, as far as this process knows, or ""."""
        return self._behind()

    async def search(self, scope: Scope, query: str, threshold: float, top: int) -> Sequence[FoundMemory]:
        """Return at most `top` memories with at least this similarity, best first. Raises Unavailable."""
        partition = partition_of(slot_of(*scope), self._partitions)
        newest = await self._store.page(partition, keys.index("changed", *scope), limit=1, newest_first=True)
        if not newest:
            return []
        offset = newest[0][0] + 1
        vector = await self._prepared(partition, scope, offset, query)
        wanted = top
        while True:
            hits = await self._vectors.search(scope, vector, wanted)
            found = await self._hydrated(partition, scope, [hit for hit in hits if reaches(hit.similarity, threshold)])
            if len(found) >= top or len(hits) < wanted or not reaches(hits[-1].similarity, threshold):
                break
            wanted *= 4
        if not await self._fresh.holds(partition, scope, offset, vector):
            message = "the search index was lost during the search and is being filled again; try again shortly"
            raise Unavailable(message)
        return found[:top]

    async def _prepared(self, partition: int, scope: Scope, offset: int, query: str) -> Sequence[float]:
        """Return the query's vector once the index has the scope's last change. Raises Unavailable."""
        loop = asyncio.get_running_loop()
        deadline = loop.time() + self._wait
        with suppress(TimeoutError):
            async with asyncio.timeout_at(deadline):
                vector = await self._queries.embed(query)
            if await self._fresh.holds(partition, scope, offset, vector, deadline - loop.time()):
                return vector
        message = "the search index is behind this scope's last change; try again shortly"
        raise Unavailable(message)

    async def _hydrated(self, partition: int, scope: Scope, hits: Sequence[VectorHit]) -> list[FoundMemory]:
        hiding = await erased_owners(self._store, [partition], scope.tenant)
        rows = await self._store.rows(partition, [keys.memory(scope.tenant, hit.id) for hit in hits])
        return [
            FoundMemory(cast("MemoryRow", row), hit.similarity)
            for hit, row in zip(hits, rows, strict=True)
            if row is not None and row.get("text_version") == hit.version and _within(row, scope) and shown(row, hiding)
        ]


def _within(row: object, scope: Scope) -> bool:
    memory = cast("MemoryRow", row)
    return (memory["agent"], memory["invoker"]) == (scope.agent, scope.invoker)

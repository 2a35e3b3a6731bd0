"""Search an owner's memories by meaning and keywords. See `ranking` for the scoring.

1. A search waits for the index to include the owner's latest change. New memories are therefore found immediately, and
   other tenants' imports cause no delay.
2. Hits are read from the view, so a lagging index never exposes erased or outdated content. Hits that were deleted,
   changed or no longer match the filter are replaced by later ones.
3. A strict search fails if the index is behind, unavailable or lost. Other searches fall back to keywords, and report
   how many memories are affected.

The view's "changed" index is sorted by log offset, so its last entry tells us how far the vector index must get.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import cast

from mnemolog.domain.ports.queries import MemoryRow, date_memory, is_current
from mnemolog.domain.ports.search import IndexProgress, PastMoment, Period, RankedMemory, SearchAnswer, SearchQuestion
from mnemolog.domain.ports.storage import Scope, Store, Vectors
from mnemolog.domain.values.errors import Unavailable
from mnemolog.projections.embedding.encoding import Encoding
from mnemolog.projections.embedding.query_batcher import LazyEncoding
from mnemolog.projections.scans import check_metadata
from mnemolog.projections.vectors.freshness import Freshness, WaitIndexed
from mnemolog.projections.views import keys
from mnemolog.projections.views.erasures import read_visible
from mnemolog.projections.words.owners import WordSearch
from mnemolog.recall.language.day_names import names_any_day
from mnemolog.recall.memories.past import PastSearch
from mnemolog.recall.memories.ranking import Candidate, MemoryRanking
from mnemolog.recall.weights import WEIGHTS

_INDEXING_WAIT_SECONDS = 1.0
"""Seconds to wait for memories that are being indexed, unless the query is strict."""


class HybridSearch:
    """Answers search queries."""

    def __init__(
        self,
        store: Store,
        vectors: Vectors,
        indexed: WaitIndexed,
        words: WordSearch,
        *,
        wait: float,
        clock: Callable[[], int],
    ) -> None:
        """`wait` is how many seconds a strict query waits for the index."""
        self._store = store
        self._vectors = vectors
        self._freshness = Freshness(store, vectors, indexed)
        self._wait = wait
        self._clock = clock
        self._words = words

    async def find(self, partition: int, scope: Scope, question: SearchQuestion, query: LazyEncoding) -> SearchAnswer:
        """Return the best memories for a query. Raises Unavailable if it is strict and the index is behind."""
        last_page = await self._store.page(partition, keys.index("changed", *scope), limit=1, newest_first=True)
        if not last_page or question.limit < 1:
            return SearchAnswer([])

        offset = last_page[0][0] + 1
        ranking = MemoryRanking(
            question,
            nearest=partial(self._vectors.search, scope),
            match_words=partial(self._words.search, partition, scope, question.text, question.where, offset - 1),
            read_hits=partial(self._read_hits, partition, scope, question),
        )

        # Embed the query while the keyword search runs, since the model uses its own threads.
        (encoding, unindexed_count), _ = await asyncio.gather(
            self._wait_for_index(partition, scope, offset, question, query), ranking.prepare()
        )

        try:
            hits = await ranking.rank(encoding)
            if (
                encoding is None
                or unindexed_count
                or await self._freshness.wait_until_fresh(partition, scope, offset, encoding.vector)
            ):
                return SearchAnswer(hits, unindexed_count)
            if not question.strict:
                return SearchAnswer(hits, await self._freshness.count_missing(partition, scope, encoding.vector))
        except Unavailable:
            if question.strict or encoding is None:
                raise
            # The index failed during the search, so fall back to word search.
            return SearchAnswer(
                await ranking.rank(None), await self._store.count(partition, keys.index("changed", *scope))
            )

        message = "the search index was lost during the search and is being rebuilt; try again shortly"
        raise Unavailable(message)

    async def find_past(
        self, partition: int, scope: Scope, question: SearchQuestion, query: LazyEncoding, past: PastMoment
    ) -> SearchAnswer:
        """Search the memories as they were in the past.

        Without a usable index, all memories are read from the log and embedded. Raises Unavailable if embedding the
        query times out.
        """
        last_page = await self._store.page(partition, keys.index("changed", *scope), limit=1, newest_first=True)
        if not last_page:
            return SearchAnswer([])

        try:
            encoding = None if question.mode == "words" else await query.get()
        except TimeoutError:
            message = "the embedding model timed out; try again shortly"
            raise Unavailable(message) from None

        unchanged = None
        offset = last_page[0][0] + 1
        # Without the index, `unchanged` stays None, and all memories are replayed from the log.
        with suppress(Unavailable):
            if past.time is not None and (
                encoding is None
                or await self._freshness.wait_until_fresh(
                    partition, scope, offset, encoding.vector, _INDEXING_WAIT_SECONDS
                )
            ):
                unchanged = await self._words.find_unchanged(partition, scope, question.text, question.where, past.time)

        search = PastSearch(question, past, partial(self._vectors.search, scope))
        return SearchAnswer(await search.run(encoding, unchanged))

    async def wait_for_index(self, partition: int, scope: Scope, query: LazyEncoding) -> IndexProgress:
        """Wait briefly for an owner's memories to be indexed, and return the progress.

        The query's text is irrelevant.
        """
        index = keys.index("changed", *scope)
        last_page = await self._store.page(partition, index, limit=1, newest_first=True)
        if not last_page:
            return IndexProgress(0, 0)
        _, unindexed_count = await self._wait_for_index(
            partition, scope, last_page[0][0] + 1, SearchQuestion(query.text), query
        )
        return IndexProgress(await self._store.count(partition, index), unindexed_count)

    async def _wait_for_index(
        self, partition: int, scope: Scope, offset: int, question: SearchQuestion, query: LazyEncoding
    ) -> tuple[Encoding | None, int]:
        """Wait for the index, and return the query's encoding and the number of memories still missing.

        The encoding is None for keyword searches, including those that fall back to keywords. Strict searches raise
        Unavailable if the index is down or still behind.
        """
        if question.mode == "words":
            return None, 0

        clock = asyncio.get_running_loop().time
        deadline = clock() + self._wait
        try:
            encoding = await query.get()
            wait = deadline - clock() if question.strict else min(self._wait, _INDEXING_WAIT_SECONDS)
            if not question.waits:
                wait = 0.0
            if await self._freshness.wait_until_fresh(partition, scope, offset, encoding.vector, wait):
                return encoding, 0
            if not question.strict:
                return encoding, await self._freshness.count_missing(partition, scope, encoding.vector)
        except (Unavailable, TimeoutError) as error:
            if not question.strict:
                return None, await self._store.count(partition, keys.index("changed", *scope))
            if isinstance(error, Unavailable):
                raise

        message = "the search index has not caught up with this user's last change; try again shortly"
        raise Unavailable(message)

    async def _read_hits(
        self, partition: int, scope: Scope, question: SearchQuestion, candidates: Sequence[Candidate]
    ) -> list[RankedMemory]:
        row_keys = [keys.memory(scope.tenant, candidate.name.id) for candidate in candidates]
        rows = await read_visible(self._store, partition, scope.tenant, row_keys)
        matching = await check_metadata(question.where, rows)

        return [
            RankedMemory(cast("MemoryRow", row), candidate.score, candidate.similarity)
            for candidate, row, is_match in zip(candidates, rows, matching, strict=True)
            if row is not None
            and row.get("text_version") == candidate.name.version
            and (row["agent"], row["invoker"]) == (scope.agent, scope.invoker)
            and is_current(row, self._clock())
            and is_match
            and _is_in_periods(cast("MemoryRow", row), question.periods)
            and (
                candidate.score >= WEIGHTS.memory_outside_period
                or _is_in_periods(cast("MemoryRow", row), question.named_periods)
                or names_any_day(row["content"], question.named_days)
            )
        ]


def _is_in_periods(row: MemoryRow, periods: Sequence[Period] | None) -> bool:
    return periods is None or any(start <= date_memory(row) < end for start, end in periods)

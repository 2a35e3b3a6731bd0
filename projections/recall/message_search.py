"""Search the messages of one owner.

1. A search waits a moment for the vectors of a few new messages. It never waits for a history to be embedded, and it
   does not fail with the model: what has no vector is found by its words, and counted.
2. Hits are read from the view, so nothing is shown that was erased during the search.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from contextlib import AbstractAsyncContextManager, suppress
from itertools import islice
from typing import cast

import numpy as np

from mnemolog.domain.erasure.owner import is_visible
from mnemolog.domain.ports.queries import MessageRow
from mnemolog.domain.ports.search import IndexProgress, MessageAnswer, MessageQuestion, RankedMessage
from mnemolog.domain.ports.storage import Embedder, Scope, Store
from mnemolog.domain.speech import extract_speech
from mnemolog.domain.values.conditions import Condition
from mnemolog.domain.values.errors import Unavailable
from mnemolog.projections.embedding.encoding import Encoding
from mnemolog.projections.embedding.query_batcher import LazyEncoding
from mnemolog.projections.owner_cache import OwnerCache
from mnemolog.projections.recall.message_index import MessageIndex
from mnemolog.projections.recall.message_ranking import MessageRanking
from mnemolog.projections.recall.message_table import MessageTable
from mnemolog.projections.recall.message_vectors import MessageVectors
from mnemolog.projections.recall.topic import Topic, read_topic
from mnemolog.projections.stores.matching import read_metadata
from mnemolog.projections.views.erasures import erased_owners

Rows = dict[int, MessageRow | None]
"""Messages by their position; None for those that may not be shown."""

_MOST_ROWS = 2_000
_LAST_SECONDS = 1.0
"""How long a process that ends goes on embedding."""
_AWAITED_MESSAGES, _INDEXING_WAIT_SECONDS = 64, 2.0
"""For up to so many messages without a vector, a search waits up to so many seconds."""


class MessageSearch:
    """Belongs to one event loop."""

    def __init__(self, store: Store, embedder: Embedder, *, wait: float, cache_bytes: int) -> None:
        """`wait` is the most seconds to wait for vectors."""
        self._store = store
        self._vectors = MessageVectors(store, embedder)
        self._indexes = OwnerCache[MessageIndex](store, cache_bytes)
        self._wait = min(wait, _INDEXING_WAIT_SECONDS)
        self._model_wait = wait

    @property
    def size(self) -> int:
        """The number of bytes in memory, about."""
        return self._indexes.size

    def count_backlog(self) -> int:
        """Return how many messages this process is still going to embed."""
        return sum(index.count_unembedded() for index in self._indexes.list_owners() if index.busy)

    async def advance_index(self, partition: int, scope: Scope) -> IndexProgress:
        """Embed an owner's messages, and wait a moment for that. Raises what has stopped the embedding."""
        async with self._use_index(partition, scope) as index:
            async with index.open_table() as table:
                if not len(table):
                    return IndexProgress(0, 0)
            done, _ = await asyncio.wait([index.start_embedding()], timeout=_INDEXING_WAIT_SECONDS)
            for task in done:
                if not task.cancelled() and (error := task.result()):
                    raise error
            async with index.open_table() as table:
                if self._vectors.has_model:
                    await index.load_vectors(table)
                return IndexProgress(len(table), index.count_unembedded())

    async def wind_down(self) -> None:
        """If messages are being embedded, wait for the first lot and then a moment, so that each run makes progress."""
        tasks = [index.start_embedding() for index in self._indexes.list_owners() if index.busy]
        if not tasks:
            return
        first_lot = asyncio.create_task(self._vectors.has_stored.wait())
        await asyncio.wait([first_lot, *tasks], timeout=self._model_wait, return_when=asyncio.FIRST_COMPLETED)
        first_lot.cancel()
        await asyncio.wait(tasks, timeout=min(self._wait, _LAST_SECONDS))

    async def read_topic(self, partition: int, scope: Scope, question: MessageQuestion) -> Topic:
        """Return what a question is about, among an owner's messages. This needs no model."""
        async with self._use_index(partition, scope) as index, index.open_table() as table:
            return read_topic(question, table)

    async def find(
        self, partition: int, scope: Scope, question: MessageQuestion, topic: Topic, query: LazyEncoding
    ) -> MessageAnswer:
        """Return the best messages for a question. Raises Unavailable if the view cannot be read."""
        async with self._use_index(partition, scope) as index:
            encoding = None
            with suppress(Unavailable, TimeoutError):
                encoding = await self._wait_for_vectors(index, question, query)
            async with index.open_table() as table:
                wanted = int(np.count_nonzero(table.select(question)))
                if not wanted:
                    return MessageAnswer([])
                if encoding is not None:
                    await index.load_vectors(table)
                ranking = MessageRanking(table, question, topic, encoding)
                ranking.rescore(await index.read_tokens(table, ranking.needs_tokens()))
                missing = wanted if encoding is None else _count_missing(table, question)
                if not table.embedded.all():
                    index.start_embedding()

        async def read_rows(places: Sequence[int]) -> Rows:
            rows = await self._read_rows(partition, scope, index.make_keys(table, places), question.where)
            return dict(zip(places, rows, strict=True))

        return MessageAnswer(await _collect_hits(ranking, question.limit, read_rows), missing)

    def _use_index(self, partition: int, scope: Scope) -> AbstractAsyncContextManager[MessageIndex]:
        return self._indexes.use(partition, scope, lambda: MessageIndex(self._store, self._vectors, partition, scope))

    async def _wait_for_vectors(
        self, index: MessageIndex, question: MessageQuestion, query: LazyEncoding
    ) -> Encoding | None:
        """Return the query's encoding, once a few new messages are embedded; None if it has nothing to compare with."""
        async with index.open_table() as table:
            if not table.select(question).any() or (
                len(table) > _AWAITED_MESSAGES and not await index.has_vectors(table)
            ):
                return None
            missing = _count_missing(table, question)
        encoding = await query.get()
        index.remember_query(query.text, encoding)
        await self._vectors.wait_for_model()
        if missing:
            async with index.open_table() as table:
                await index.load_vectors(table)
                backlog = np.count_nonzero(~table.embedded)
            if 0 < backlog <= _AWAITED_MESSAGES:
                await asyncio.wait([index.start_embedding()], timeout=self._wait)
        return encoding

    async def _read_rows(
        self, partition: int, scope: Scope, keys: list[str], where: Condition | None
    ) -> list[MessageRow | None]:
        """Return the messages with their speech as content; None for those that may not be shown."""
        if not keys:
            return []
        hiding = await erased_owners(self._store, [partition], scope.tenant)
        return [
            cast("MessageRow", {**row, "content": extract_speech(row)})
            if row is not None
            and is_visible(row, hiding)
            and not row.get("withdrawn")
            and (where is None or where.holds(read_metadata(row)))
            else None
            for row in await self._store.rows(partition, keys)
        ]


async def _collect_hits(
    ranking: MessageRanking, limit: int, read_rows: Callable[[Sequence[int]], Awaitable[Rows]]
) -> list[RankedMessage]:
    """Return the best messages that may be shown.

    Only its row tells whether a message may. If one may not, the selection is made again without it, so that it neither
    stands for its copies nor brings in its reply.
    """
    rows: Rows = {}
    count = limit
    while True:
        excluded = [place for place, row in rows.items() if row is None]
        best = ranking.best(count, excluded)
        places = [place for place, _ in best if place not in rows]
        if excluded:  # Reading ahead keeps the rounds few if most messages are excluded.
            places += islice((place for place in ranking.list_copies(excluded) if place not in rows), count)
            count = min(4 * count, _MOST_ROWS)
        rows |= await read_rows(places)
        if all(rows[place] for place, _ in best[:limit]):
            return [RankedMessage(row, score) for place, score in best[:limit] if (row := rows[place])]


def _count_missing(table: MessageTable, question: MessageQuestion) -> int:
    return int(np.count_nonzero(table.select(question) & ~table.embedded))

"""Search the messages of one owner.

1. A search waits a moment for the vectors of a few new messages. It never waits for a history to be embedded, and it
   does not fail with the model: what has no vector is found by its words, and counted.
2. Hits are read from the view, so nothing is shown that was erased during the search.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import cast

import numpy as np

from mnemolog.domain.erasure.owner import is_visible
from mnemolog.domain.ports.queries import MessageRow
from mnemolog.domain.ports.search import MessageAnswer, MessageQuestion, RankedMessage
from mnemolog.domain.ports.storage import Embedder, Scope, Store
from mnemolog.domain.values.errors import Unavailable
from mnemolog.projections.embedding.encoding import Encoding
from mnemolog.projections.embedding.query_batcher import LazyEncoding
from mnemolog.projections.owner_cache import OwnerCache
from mnemolog.projections.recall.message_index import MessageIndex
from mnemolog.projections.recall.message_ranking import MessageRanking
from mnemolog.projections.recall.message_table import MessageTable
from mnemolog.projections.recall.message_vectors import MessageVectors
from mnemolog.projections.views.erasures import erased_owners

_MOST_BYTES = 512 << 20
_FEW, _MOMENT = 64, 2.0
"""For up to so many messages without a vector, a search waits up to so many seconds."""


class MessageSearch:
    """Belongs to one event loop."""

    def __init__(self, store: Store, embedder: Embedder, *, wait: float) -> None:
        """`wait` is the most seconds to wait for vectors."""
        self._store = store
        self._vectors = MessageVectors(store, embedder)
        self._indexes = OwnerCache[MessageIndex](_MOST_BYTES)
        self._wait = min(wait, _MOMENT)

    async def find(self, partition: int, scope: Scope, question: MessageQuestion, query: LazyEncoding) -> MessageAnswer:
        """Return the best messages for a question. Raises Unavailable if the view cannot be read."""
        with self._indexes.use(scope, lambda: MessageIndex(self._store, self._vectors, partition, scope)) as index:
            encoding = None
            with suppress(Unavailable, TimeoutError):
                encoding = await self._wait_for_vectors(index, question, query)
            async with index.open_table() as table:
                wanted = int(np.count_nonzero(table.select(question)))
                if not wanted:
                    return MessageAnswer([])
                if encoding is not None:
                    await index.load_vectors(table)
                ranking = MessageRanking(table, question, encoding)
                ranking.rescore(await index.read_tokens(table, ranking.needs_tokens()))
                missing = wanted if encoding is None else _count_missing(table, question)
                if not table.embedded.all():
                    index.start_embedding()
        hits: list[RankedMessage] = []
        read, count = 0, question.limit
        while len(hits) < question.limit and (best := dict(ranking.best(count)[read:])):
            hits += await self._read_hits(partition, scope, index.make_keys(table, list(best)), list(best.values()))
            read, count = count, 4 * count
        return MessageAnswer(hits[: question.limit], missing)

    async def _wait_for_vectors(
        self, index: MessageIndex, question: MessageQuestion, query: LazyEncoding
    ) -> Encoding | None:
        """Return the query's encoding, once a few new messages are embedded; None if it has nothing to compare with."""
        async with index.open_table() as table:
            if not table.select(question).any() or (len(table) > _FEW and not await index.has_vectors(table)):
                return None
            missing = _count_missing(table, question)
        encoding = await query.get()
        await self._vectors.wait_for_model()
        if missing:
            async with index.open_table() as table:
                await index.load_vectors(table)
                backlog = np.count_nonzero(~table.embedded)
            if 0 < backlog <= _FEW:
                await asyncio.wait([index.start_embedding()], timeout=self._wait)
        return encoding

    async def _read_hits(
        self, partition: int, scope: Scope, keys: list[str], scores: list[float]
    ) -> list[RankedMessage]:
        """Return the messages that may still be shown."""
        hiding = await erased_owners(self._store, [partition], scope.tenant)
        return [
            RankedMessage(cast("MessageRow", row), score)
            for row, score in zip(await self._store.rows(partition, keys), scores, strict=True)
            if row is not None and is_visible(row, hiding) and not row.get("withdrawn")
        ]


def _count_missing(table: MessageTable, question: MessageQuestion) -> int:
    return int(np.count_nonzero(table.select(question) & ~table.embedded))

"""Keep one owner's `MessageTable` up to date with the view.

1. The owner's first search loads the stored blocks and builds any missing ones. Later searches read only new messages.
2. If a message is erased, the table is reloaded. Only that message's block is rebuilt.
3. The cache's periodic check prefetches vectors for new messages, so the next turn does not wait for them.

A *block* stores the columns and terms of consecutive messages (`projections.words.blocks`). A row's *ordinal* increases
with each of its owner's rows. A store entry is a (timestamp, key, row) tuple.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import asynccontextmanager, suppress
from functools import partial

import numpy as np

from mnemolog.domain.ports.storage import Row, Scope, Span, Store
from mnemolog.domain.values.errors import Unavailable
from mnemolog.projections.messages.table import MessageTable, make_block_fields
from mnemolog.projections.messages.vectors import MessageVectors
from mnemolog.projections.owner_paging import match_fields
from mnemolog.projections.vectors.message_indexer import AWAITED_MESSAGES, EmbeddingRequest, MessageIndexing
from mnemolog.projections.views import keys
from mnemolog.projections.views.erasures import erased_owners
from mnemolog.projections.words.blocks import BLOCK_ROWS, BlockStore, Entry
from mnemolog.recall.history.logs import LogFinder
from mnemolog.recall.history.probes import Probes
from mnemolog.recall.history.recent_queries import RecentQueries
from mnemolog.recall.history.withdrawals import Withdrawals

_USUAL_NEW_ROWS = 16
"""The page size for the first read of new messages."""
_INLINE_CHARACTERS = 8_000
"""Up to this much text is indexed on the event loop, because using a thread would cost more."""


class MessageIndex:
    """The messages of one owner, as an entry of an `OwnerCache`."""

    def __init__(
        self, store: Store, vectors: MessageVectors, indexing: MessageIndexing, partition: int, scope: Scope
    ) -> None:
        self._store = store
        self._indexing = indexing
        self._all_vectors = vectors
        self._partition = partition
        self.scope = scope
        self._index = keys.by_owner("messages", *scope)
        self._block_store = BlockStore(store, partition, self._index)
        self._lock = asyncio.Lock()
        self._hidden_below = 0
        """While the owner is being erased, rows below this ordinal are hidden. Otherwise 0."""
        self._requests = self._served_requests = 0
        """Counters for requested and completed refreshes, which let concurrent searches share one read."""
        self._clear()

    def _clear(self) -> None:
        self._set_table(MessageTable(), {})
        self._last_time = self._last_ordinal = -1
        """Timestamps can be equal, so new rows are identified by their ordinal."""
        self._count = 0
        """The number of rows read, including those that are not searchable."""
        self._count_at_load = 0
        self._is_loaded = False
        self._prefetch_start = 0
        """The position of the first message whose vector may be prefetched."""
        self.queries = RecentQueries()
        """Cleared with the table, because a query may contain the text of an erased message."""
        self.accepted_ids: set[str] = set()
        """Pending messages that are known to have a reply. Cleared with the table, because replies can be erased."""

    def _set_table(self, table: MessageTable, spans: Mapping[Span, slice]) -> None:
        self._table = table
        self.vectors = self._all_vectors.open_table(self._partition, self.scope, table, spans)
        """The table's vectors. Only use them while the table is locked."""
        self.probes = Probes(table, self.vectors)
        self.logs = LogFinder()
        self.secrecy: dict[int, float] = {}
        """Cached secrecy scores, by message position."""
        self.withdrawals = Withdrawals(self._store, self._partition, self.scope, table)

    @property
    def size(self) -> int:
        """The approximate size in memory, in bytes."""
        return self._table.size + self.vectors.size + self.queries.size + self.probes.size

    async def is_valid(self) -> bool:
        """Refresh the table and prefetch vectors for new messages. Return False if the table had to be cleared."""
        async with self._lock:
            if not self._count and 0 < await self._store.count(self._partition, self._index) <= AWAITED_MESSAGES:
                await self._load()  # The owner had no messages yet when the table was first loaded.
            elif not await self._read_new():
                return False
            if request := self._make_request(self._prefetch_start):
                with suppress(Unavailable):  # The next search retries.
                    await self._indexing.prefetch(self.scope, request, self.queries.copy_by_text())
            self._prefetch_start = len(self._table)
            return True

    @asynccontextmanager
    async def open_table(self, *, refresh: bool = True) -> AsyncIterator[MessageTable]:
        """Lock, update and yield the table. Only the first call in a search needs `refresh`."""
        request = 0
        if refresh:
            request = self._requests = self._requests + 1
            await asyncio.sleep(0)  # Yield to the event loop, so that concurrent searches can share one refresh.
        async with self._lock:
            if request > self._served_requests or not self._is_loaded:
                requests = self._requests
                if not await self._read_new():
                    await self._load()
                self._is_loaded, self._served_requests = True, requests
            yield self._table

    async def read_after(self, row: Row, count: int) -> list[Row]:
        """Return up to `count` of the messages that follow a row in its conversation."""
        tenant, agent, invoker = self.scope
        index = keys.by_key_or_group("messages", tenant, "group", row["group"], agent, invoker)
        after = row["created"], keys.message(tenant, row["id"])
        return [later for _, _, later in await self._store.page(self._partition, index, limit=count, after=after)]

    async def read_question(self, reply: Row) -> Row | None:
        """Return the question that a reply answers.

        If it isn't recorded, use the last user message before the reply.
        """
        tenant, agent, invoker = self.scope
        if "question" in reply:
            (question,) = await self._store.rows(self._partition, [keys.message(tenant, reply["question"])])
            return question

        index = keys.by_key_or_group("messages", tenant, "group", reply["group"], agent, invoker)
        after = reply["created"], keys.message(tenant, reply["id"])
        matches = match_fields(role="USER")
        page = await self._store.page(self._partition, index, limit=1, newest_first=True, matches=matches, after=after)
        return page[0][2] if page else None

    async def _read_new(self) -> bool:
        """Append new messages. If there are too many, or one was erased, clear the table and return False."""
        entries = await self._list_new() if self._count else None
        if entries is None:
            self._clear()
            return False
        await self._extend(entries)
        return True

    async def _list_new(self) -> list[Entry] | None:
        """Return the messages missing from the table, or None if there are too many or one was erased."""
        store = self._store
        read_page = partial(store.page, self._partition, self._index, after=(self._last_time, ""))
        count_rows = partial(store.count, self._partition, self._index)

        # Count after reading, so that concurrent additions are not mistaken for erasures.
        hidden_below, (page, count) = await store.read_in_order(
            self._read_hidden_below, lambda: store.read_in_order(lambda: read_page(limit=_USUAL_NEW_ROWS), count_rows)
        )
        if hidden_below > self._hidden_below or count > self._count_at_load + BLOCK_ROWS:
            return None
        if len(page) == _USUAL_NEW_ROWS:
            page, count = await store.read_in_order(read_page, count_rows)

        entries = [entry for entry in page if entry[2]["ordinal"] > self._last_ordinal]
        # If the store has fewer rows than we have read, one was erased.
        return entries if count >= self._count + len(entries) else None

    async def _load(self) -> None:
        """Fill the empty table. While an erasure hides some of the owner's messages, stored blocks are not used."""
        self._hidden_below = hidden_below = await self._read_hidden_below()
        blocks, newest = await self._block_store.load_words(
            lambda rows: make_block_fields([row for row in rows if row["ordinal"] >= hidden_below]),
            stored=not hidden_below,
        )

        if blocks:
            # Record each block's range in the table, so that its vectors can be loaded together.
            ends = np.cumsum([0, *(len(fields["ids"]) for _, fields in blocks)]).tolist()
            spans = {
                block.span: slice(start, end)
                for block, start, end in zip(blocks, ends, ends[1:], strict=False)
                if end > start and not hidden_below
            }
            self._set_table(await asyncio.to_thread(MessageTable, [fields for _, fields in blocks]), spans)
            self._count = sum(span.rows for span, _ in blocks)
            self._last_time = blocks[-1].span.last + 1

        await self._extend(newest)
        self._count_at_load = self._count
        if len(self._table) > AWAITED_MESSAGES:  # Long histories are only embedded when searched.
            self._prefetch_start = len(self._table)

    async def _extend(self, entries: Sequence[Entry]) -> None:
        if not entries:
            return

        rows = [row for _, _, row in entries]
        visible = [row for row in rows if row["ordinal"] >= self._hidden_below]
        try:
            if sum(len(row["content"]) for row in visible) <= _INLINE_CHARACTERS:
                self._table.extend(visible)
            else:
                await asyncio.to_thread(self._table.extend, visible)
        except BaseException:
            self._clear()  # If cancelled, the thread may still be modifying the table, so replace it.
            raise

        self._last_time = entries[-1][0]
        self._last_ordinal = max(row["ordinal"] for row in rows)
        self._count += len(rows)

    async def _read_hidden_below(self) -> int:
        tenant, agent, invoker = self.scope
        return (await erased_owners(self._store, [self._partition], tenant)).get((agent, invoker), 0)

    async def request_vectors(self) -> None:
        """Request the missing vectors for the open table. Raises Unavailable."""
        if request := self._make_request(0):
            await self._indexing.request(request, self.queries.copy_by_text())
        self._prefetch_start = len(self._table)

    def _make_request(self, start: int) -> EmbeddingRequest | None:
        unembedded = np.flatnonzero(~self._table.embedded[start:]) + start
        if not len(unembedded):
            return None
        return EmbeddingRequest(self._partition, self.scope.tenant, self._table.ids[unembedded[0]], len(unembedded))

"""Keep one owner's `MessageTable` up to date with the view, and embed its messages in the background.

1. Nothing happens before the owner's first search. That one loads the stored blocks, and makes those that are missing.
   Later ones read only the new messages.
2. If a message was erased, the table is thrown away and loaded again. Only that message's block has to be made anew.
3. The newest messages are embedded first. A process that is killed loses one lot; its next search goes on from there.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager

import numpy as np

from mnemolog.domain.ports.storage import Scope, Span, Store
from mnemolog.domain.values.errors import MnemologError
from mnemolog.projections.embedding.encoding import Encoding
from mnemolog.projections.recall.message_table import MessageTable, make_block_fields, quantise_vectors
from mnemolog.projections.recall.message_vectors import STORED_FLOAT, TOKENS, VECTOR, MessageVectors
from mnemolog.projections.views import keys
from mnemolog.projections.views.erasures import erased_owners
from mnemolog.projections.words.blocks import BLOCK_ROWS, Block, BlockShelf, Entry

_log = logging.getLogger(__name__)
_FEW = 16
_LOT, _LOT_BYTES = 32, 16_000
_READ = 1_000
_VECTORS = "vectors"


class MessageIndex:
    """The messages of one owner, as an entry of an `OwnerCache`."""

    def __init__(self, store: Store, vectors: MessageVectors, partition: int, scope: Scope) -> None:
        self._store = store
        self._vectors = vectors
        self._partition = partition
        self._scope = scope
        self._index = keys.by_owner("messages", *scope)
        self._shelf = BlockShelf(store, partition, self._index)
        self._lock = asyncio.Lock()
        self._embedding: asyncio.Task[MnemologError | None] | None = None
        self._hidden_below = 0
        self._clear()

    def _clear(self) -> None:
        self._table = MessageTable()
        self._last_time = self._last_ordinal = -1
        """Times never fall, but may be equal. Only the position in the slot tells which rows are new."""
        self._count = 0
        """How many rows were read, also those that are not searched."""
        self._count_at_load = 0
        self._last_queries: dict[str, Encoding] = {}
        self._loaded = 0
        """Up to which position stored vectors were looked for."""
        self._without_vector_block: dict[Span, slice] = {}
        """The spans of the table's blocks whose vectors are not known to be in a block, with their positions."""

    @property
    def size(self) -> int:
        """The number of bytes in memory, about."""
        queries = self._last_queries.values()
        return self._table.size + sum(query.tokens.vectors.nbytes for query in queries if query.tokens)

    @property
    def busy(self) -> bool:
        """Whether messages are being embedded."""
        return self._embedding is not None and not self._embedding.done()

    async def is_valid(self) -> bool:
        """Forget what was erased; return whether anything is left to keep."""
        async with self._lock:
            return await self._read_new() or self.busy

    def close(self) -> None:
        """Stop embedding."""
        if self._embedding is not None:
            self._embedding.cancel()

    @asynccontextmanager
    async def open_table(self) -> AsyncIterator[MessageTable]:
        """Provide the table with all messages that there are now. Meanwhile, nobody else changes it."""
        async with self._lock:
            if not await self._read_new():
                await self._load()
            yield self._table

    async def _read_new(self) -> bool:
        """Add the new messages to the table. If they are many, or another one is gone, clear it and return False."""
        store = self._store
        partition = self._partition
        if self._count and await store.count(partition, self._index) <= self._count_at_load + BLOCK_ROWS:
            hidden_below = await self._read_hidden_below()
            page = await store.page(partition, self._index, after=(self._last_time, ""))
            new = [entry for entry in page if entry[2]["ordinal"] > self._last_ordinal]
            # Counted afterwards, so that messages that are added meanwhile cannot look like erased ones.
            is_whole = await store.count(partition, self._index) >= self._count + len(new)
            if is_whole and hidden_below <= self._hidden_below:
                await self._extend(new)
                return True
        self._clear()
        return False

    async def _load(self) -> None:
        """Fill the empty table. While an erasure hides some of the owner's messages, stored blocks are not used."""
        self._hidden_below = hidden_below = await self._read_hidden_below()
        blocks, newest = await self._shelf.load_words(
            lambda rows: make_block_fields([row for row in rows if row["ordinal"] >= hidden_below]),
            stored=not hidden_below,
        )
        if blocks:
            self._table = await asyncio.to_thread(MessageTable, [block.fields for block in blocks])
        end = 0
        for span, fields in blocks:
            start = end
            end = end + len(fields["ids"])
            if end > start and not hidden_below:
                self._without_vector_block[span] = slice(start, end)
            self._count += span.rows
            self._last_time = span.last + 1
        await self._extend(newest)
        self._count_at_load = self._count

    async def _extend(self, entries: Sequence[Entry]) -> None:
        if not entries:
            return
        rows = [row for _, _, row in entries]
        try:
            await asyncio.to_thread(self._table.extend, [row for row in rows if row["ordinal"] >= self._hidden_below])
        except BaseException:
            self._clear()  # after a cancellation, the thread goes on changing that table
            raise
        self._last_time, self._last_ordinal = entries[-1][0], max(row["ordinal"] for row in rows)
        self._count += len(rows)

    async def _read_hidden_below(self) -> int:
        tenant, agent, invoker = self._scope
        return (await erased_owners(self._store, [self._partition], tenant)).get((agent, invoker), 0)

    # ---- vectors; a `table` is the open one --------------------------------------------------------------------------

    async def has_vectors(self, table: MessageTable) -> bool:
        """Return whether the owner seems to have vectors, by a sample. This needs no model."""
        if table.embedded.any():
            return True
        sample = self.make_keys(table, range(len(table) - 1, -1, -max(len(table) // _FEW, 1)))
        return any(await self._store.attachments(self._partition, VECTOR, sample))

    async def load_vectors(self, table: MessageTable) -> None:
        """Read the stored vectors of the messages that are new in the table, and put complete ones into blocks."""
        seal = self._vectors.seal
        lacking = self._without_vector_block
        if lacking and not self._loaded:
            async for span, fields in self._shelf.read(_VECTORS, seal):
                if span in lacking:
                    table.set_vectors(lacking.pop(span), fields["codes"], fields["scales"])
        unread = (self._loaded + np.flatnonzero(~table.embedded[self._loaded :])).tolist()
        for start in range(0, len(unread), _READ):
            places = unread[start : start + _READ]
            vectors = await self._vectors.read(self._partition, VECTOR, self.make_keys(table, places))
            _set_vectors(table, places, vectors)
        self._loaded = len(table)
        for span in [span for span, positions in lacking.items() if table.embedded[positions].all()]:
            await self._shelf.write(_VECTORS, Block(span, table.get_vectors(lacking.pop(span))), seal)

    async def read_tokens(self, table: MessageTable, places: Sequence[int]) -> dict[int, bytes]:
        """Return the token vectors of those messages that have them."""
        places = [place for place in places if table.embedded[place]]
        stored = await self._vectors.read(self._partition, TOKENS, self.make_keys(table, places)) if places else []
        if stored and all(one is None for one in stored):  # the views were rebuilt, without their attachments
            table.embedded[:] = False
        return {place: tokens for place, tokens in zip(places, stored, strict=True) if tokens is not None}

    def remember_query(self, text: str, encoding: Encoding) -> None:
        """Keep a query's encoding for the message with its text, which callers store before or after the search.

        Only the models with token vectors are known to encode a query like a stored text. The query before it is kept,
        too, as its message may be embedded only now.
        """
        if encoding.tokens is not None:
            self._last_queries = dict([*self._last_queries.items()][-1:]) | {text: encoding}

    def count_unembedded(self) -> int:
        """Return how many messages have no vector, as far as stored ones were looked for."""
        return int(np.count_nonzero(~self._table.embedded))

    def start_embedding(self) -> asyncio.Task[MnemologError | None]:
        """Return the task that embeds until every message has its vectors, or returns the error that stops it."""
        if self._embedding is None or self._embedding.done():
            self._embedding = asyncio.create_task(self._embed_all(), name="mnemolog-messages")
        return self._embedding

    async def _embed_all(self) -> MnemologError | None:
        try:
            await self._vectors.wait_for_model()
            while await self._embed_lot():
                pass
        except MnemologError as error:
            _log.warning("messages are not embedded until the next search: %s", error)
            return error
        return None

    async def _embed_lot(self) -> bool:
        """Embed the newest messages without a vector; return whether there were any."""
        async with self.open_table() as table:
            await self.load_vectors(table)
            newest = np.flatnonzero(~table.embedded)[::-1][:_LOT]
            places = newest[: np.searchsorted(np.cumsum(table.length[newest]), _LOT_BYTES) + 1].tolist()
        if not places:
            return False
        rows = self.make_keys(table, places)
        vectors = await self._vectors.read(self._partition, VECTOR, rows)  # another gateway may have been faster
        if not any(vectors):
            vectors = await self._vectors.embed(self._partition, rows, self._last_queries)
        async with self._lock:
            _set_vectors(table, places, vectors)
        return any(vectors)

    def make_keys(self, table: MessageTable, places: Sequence[int]) -> list[str]:
        """Return the keys of messages' rows."""
        return [keys.message(self._scope.tenant, table.ids[place]) for place in places]


def _set_vectors(table: MessageTable, places: Sequence[int], vectors: Sequence[bytes | None]) -> None:
    if found := {place: vector for place, vector in zip(places, vectors, strict=True) if vector}:
        matrix = np.frombuffer(b"".join(found.values()), STORED_FLOAT).reshape(len(found), -1)
        table.set_vectors(list(found), *quantise_vectors(matrix))

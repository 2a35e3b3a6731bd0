"""Store message vectors in the embedded views, and compare a query with all of an owner's vectors.

1. The vectors are attachments of a message's row, so erasing the row erases them in the same transaction.
2. Each attachment starts with a checksum of the model name and its own bytes. Attachments that are damaged or come from
   another model are treated as missing and replaced.
3. Once all messages of a block have vectors, the vectors are also stored as a block, quantised to int8.

An *attachment* is a named binary value that the store keeps with a row. A *block* is a stored cache for a *span* of
consecutive rows (`words.blocks`). A *place* is a message's index in the owner's table.
"""

from __future__ import annotations

import zlib
from collections.abc import Collection, Mapping, Sequence

import numpy as np
from numpy.typing import NDArray

from mnemolog.domain.ports.storage import AttachingStore, Embedder, Point, Scope, Span
from mnemolog.projections.messages.table import MessageTable, Places, select_top
from mnemolog.projections.messages.vectors import Cosines, VectorQuery
from mnemolog.projections.views import keys
from mnemolog.projections.words.blocks import Block, BlockStore

_VECTOR = "vector"
_TOKENS = "tokens"
_BLOCK_NAME = "vectors"
_STORED_FLOAT = np.dtype("<f2")
_CHECKSUM_BYTES = 4
_SAMPLE_MESSAGES = 16
"""The approximate number of messages that `has_any` samples, evenly spaced from the newest."""
_PAGE_MESSAGES = 500
_LARGEST_CODE = 127
_SCANNED_NUMBERS = 1 << 16
"""How many vector components are converted to floats at once, so that they stay in the CPU cache."""


class AttachedVectors:
    """Stores message vectors as row attachments. The embedder's model must already be loaded."""

    def __init__(self, store: AttachingStore, embedder: Embedder) -> None:
        self.store = store
        self._embedder = embedder

    @property
    def seal(self) -> int:
        """A checksum of the model's name."""
        return zlib.crc32(self._embedder.model.encode())

    async def find_stored(self, partition: int, tenant: str, identifiers: Sequence[str]) -> Collection[str]:
        """Return the subset of `identifiers` whose messages have vectors."""
        vectors = await self.read(partition, _VECTOR, [keys.message(tenant, identifier) for identifier in identifiers])
        return {identifier for identifier, vector in zip(identifiers, vectors, strict=True) if vector}

    async def add(self, partition: int, points: Sequence[Point]) -> None:
        """Attach vectors to the rows that still exist."""
        seal = self.seal
        attachments = [
            (keys.message(point.scope.tenant, point.id), name, _prefix_checksum(value, seal))
            for point in points
            for name, value in ((_VECTOR, np.asarray(point.vector, _STORED_FLOAT).tobytes()), (_TOKENS, point.tokens))
        ]
        await self.store.attach(partition, attachments)

    async def read(self, partition: int, name: str, row_keys: Sequence[str]) -> list[bytes | None]:
        """Return the named attachment of each row, or None if it is missing, damaged or from another model."""
        seal = self.seal
        return [
            value[_CHECKSUM_BYTES:] if value and value == _prefix_checksum(value[_CHECKSUM_BYTES:], seal) else None
            for value in await self.store.attachments(partition, name, row_keys)
        ]

    def open_table(self, partition: int, scope: Scope, table: MessageTable, spans: Mapping[Span, slice]) -> _Matrix:
        """Return a lazy view of the vectors for an owner's message table."""
        return _Matrix(self, partition, scope, table, spans)


class _Matrix:
    """Implements `TableVectors` with all of the table's vectors in memory."""

    def __init__(
        self, vectors: AttachedVectors, partition: int, scope: Scope, table: MessageTable, spans: Mapping[Span, slice]
    ) -> None:
        self._vectors = vectors
        self._partition = partition
        self._tenant = scope.tenant
        self._table = table
        self._block_store = BlockStore(vectors.store, partition, keys.by_owner("messages", *scope))
        self._spans_without_block = dict(spans)
        """Maps each range of messages that has no cached vector block yet to its table positions."""
        self._looked_up = 0
        """All messages before this position have been looked up at least once."""
        self._codes = np.zeros((0, 0), np.int8)
        self._scales = np.zeros(0, np.float32)
        """The vector at position `i` is `_codes[i] * _scales[i]`. The arrays may differ in length from the table."""

    @property
    def size(self) -> int:
        return self._codes.nbytes

    async def has_any(self) -> bool:
        count = len(self._table)
        if self._table.embedded.any():
            return True
        sample = self._make_keys(range(count - 1, -1, -max(count // _SAMPLE_MESSAGES, 1)))
        return any(await self._vectors.store.attachments(self._partition, _VECTOR, sample))

    async def find_embedded(self) -> None:
        """Load any missing vectors, and store a block for each span that is now fully embedded."""
        table = self._table
        seal = self._vectors.seal
        spans = self._spans_without_block
        if spans and not self._looked_up:
            async for span, fields in self._block_store.read(_BLOCK_NAME, seal):
                if span in spans:
                    self._store_quantised_vectors(spans.pop(span), fields["codes"], fields["scales"])

        unembedded = np.flatnonzero(~table.embedded)[::-1]
        for start in range(0, len(unembedded), _PAGE_MESSAGES):
            places = unembedded[start : start + _PAGE_MESSAGES].tolist()
            # Stop at the first already-checked page with no vectors, since messages are embedded newest first.
            if not await self._read_vectors(places) and self._looked_up and places[-1] <= self._looked_up:
                break
        self._looked_up = len(table)

        for span in [span for span, positions in spans.items() if table.embedded[positions].all()]:
            positions = spans.pop(span)
            fields = {"codes": self._codes[positions], "scales": self._scales[positions]}
            await self._block_store.write(_BLOCK_NAME, Block(span, fields), seal)

    async def compare(self, query: VectorQuery) -> Cosines:
        vectors = np.array(query.list_vectors(), np.float32)[:, None]
        cosines = np.zeros((len(vectors), len(self._table)))
        row_count = min(len(self._codes), len(self._table))
        step = max(_SCANNED_NUMBERS // vectors.shape[-1], 1)
        for start in range(0, row_count, step):
            rows = slice(start, min(start + step, row_count))
            # Avoid matrix multiplication, which would use all CPU cores.
            cosines[:, rows] = np.vecdot(self._codes[rows].astype(np.float32), vectors)
        cosines[:, :row_count] *= self._scales[:row_count]

        # Return the scores for the weighted and plain query vectors, which are the same row if there is only one
        # vector.
        return Cosines(cosines[0], cosines[-1])

    async def project(self, places: Places, directions: NDArray[np.float32]) -> NDArray[np.float32]:
        vectors = self._codes[places] * self._scales[places, None]
        products: NDArray[np.float32] = np.vecdot(vectors[:, None], directions)
        return products

    async def find_best(self, places: Places, directions: NDArray[np.float32], count: int) -> Places:
        products = np.empty((len(directions), len(places)), np.float32)
        # Keep each multiplication small enough to run on one core.
        step = max(_SCANNED_NUMBERS // directions.shape[1], 1)
        for start in range(0, len(places), step):
            page = slice(start, start + step)
            products[:, page] = directions @ self._codes.take(places[page], axis=0).astype(np.float32).T
        return np.concatenate([places[select_top(row, count)] for row in products * self._scales[places]])

    async def read_tokens(self, places: Sequence[int]) -> dict[int, bytes]:
        stored = await self._vectors.read(self._partition, _TOKENS, self._make_keys(places))
        # The vectors were lost in a rebuild of the views, so mark them all as missing.
        if stored and all(tokens is None for tokens in stored):
            self._table.embedded[:] = False
        return {place: tokens for place, tokens in zip(places, stored, strict=True) if tokens is not None}

    async def _read_vectors(self, places: Sequence[int]) -> bool:
        """Read the attached vectors of some messages and return whether there were any."""
        stored = await self._vectors.read(self._partition, _VECTOR, self._make_keys(places))
        vectors = {place: vector for place, vector in zip(places, stored, strict=True) if vector}
        if vectors:
            floats = np.frombuffer(b"".join(vectors.values()), _STORED_FLOAT).reshape(len(vectors), -1)
            self._store_quantised_vectors(list(vectors), *_quantise_vectors(floats.astype(np.float32)))
        return bool(vectors)

    def _store_quantised_vectors(
        self, places: Sequence[int] | slice, codes: NDArray[np.int8], scales: NDArray[np.float32]
    ) -> None:
        row_count, dimension = self._codes.shape
        if row_count < len(self._table):
            capacity = len(self._table) * 9 // 8  # spare capacity avoids a copy for each new message
            grown = np.zeros((capacity, codes.shape[1]), np.int8)
            grown[:row_count, :dimension] = self._codes
            self._codes = grown
            self._scales = np.pad(self._scales, (0, capacity - row_count))
        self._codes[places] = codes
        self._scales[places] = scales
        self._table.embedded[places] = True

    def _make_keys(self, places: Sequence[int]) -> list[str]:
        return [keys.message(self._tenant, self._table.ids[place]) for place in places]


def _quantise_vectors(vectors: NDArray[np.float32]) -> tuple[NDArray[np.int8], NDArray[np.float32]]:
    """Quantise vectors to int8, and return the codes and each vector's scale factor."""
    scales = np.abs(vectors).max(axis=1, initial=np.finfo(np.float16).tiny) / np.float32(_LARGEST_CODE)
    return np.rint(vectors / scales[:, None]).astype(np.int8), scales


def _prefix_checksum(value: bytes, seal: int) -> bytes:
    return zlib.crc32(value, seal).to_bytes(_CHECKSUM_BYTES) + value

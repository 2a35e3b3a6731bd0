"""Make and store the vectors of messages.

1. They are attachments of a message's row (`Store.attach`), so whatever erases the row erases them in the same step.
2. Each begins with a checksum of the model's name and its own bytes. One of another model, or a damaged one, counts as
   missing and is replaced.
3. One thread embeds for all owners, in turns of a fraction of a second.
"""

from __future__ import annotations

import asyncio
import logging
import zlib
from collections.abc import Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor

import numpy as np

from mnemolog.domain.ports.storage import Embedder, Row, Store, embedded_part
from mnemolog.domain.speech import extract_speech
from mnemolog.projections.embedding.encoding import Encoding, advance, encode, encode_in_steps
from mnemolog.projections.recall.message_table import label_text
from mnemolog.projections.recall.token_vectors import pack_tokens

_log = logging.getLogger(__name__)
VECTOR, TOKENS = "vector", "tokens"
STORED_FLOAT = np.dtype("<f2")
_OF_A_REPLY = 1_000
"""Characters of an assistant's message that are embedded. Replies are most of a history; words find the rest."""
_CHECKSUM = 4


def cut_for_model(row: Row) -> str:
    """Return the part of a message that is embedded."""
    return embedded_part(label_text(row, extract_speech(row)))[: _OF_A_REPLY if row["role"] == "ASSISTANT" else None]


class MessageVectors:
    """The vectors of one model."""

    def __init__(self, store: Store, embedder: Embedder) -> None:
        self._store = store
        self._embedder = embedder
        self._thread = ThreadPoolExecutor(1, thread_name_prefix="mnemolog-messages")
        self._model: int | None = None
        self.has_stored = asyncio.Event()
        """Set when the first vectors are stored."""

    @property
    def has_model(self) -> bool:
        """Whether `wait_for_model` has returned."""
        return self._model is not None

    async def wait_for_model(self) -> None:
        """Call this before the other methods. Raises Unavailable."""
        if self._model is None:
            await asyncio.get_running_loop().run_in_executor(self._thread, encode, self._embedder, [])
            self._model = zlib.crc32(self._embedder.model.encode())

    @property
    def seal(self) -> int:
        """A checksum of the model's name."""
        return self._model or 0

    async def read(self, partition: int, name: str, keys: Sequence[str]) -> list[bytes | None]:
        """Return the VECTOR or the TOKENS of each message; None for those that are not embedded."""
        stored = await self._store.attachments(partition, name, keys)
        return [one[_CHECKSUM:] if one and one == self._seal(one[_CHECKSUM:]) else None for one in stored]

    async def embed(self, partition: int, keys: Sequence[str], known: Mapping[str, Encoding]) -> list[bytes | None]:
        """Embed messages, store the results, and return each VECTOR; None for those that are gone.

        Texts that are `known` do not go through the model again.
        """
        rows = {key: row for key, row in zip(keys, await self._store.rows(partition, keys), strict=True) if row}
        encodings = {key: known[text] for key, row in rows.items() if (text := cut_for_model(row)) in known}
        if others := [key for key in rows if key not in encodings]:
            encodings |= zip(others, await self._encode([rows[key] for key in others]), strict=True)
        vectors: dict[str, bytes] = {}
        attachments = []
        for key, (vector, tokens, *_) in encodings.items():
            vectors[key] = np.asarray(vector, STORED_FLOAT).tobytes()
            attachments += [(key, VECTOR, self._seal(vectors[key])), (key, TOKENS, self._seal(pack_tokens(tokens)))]
        await self._store.attach(partition, attachments)
        self.has_stored.set()
        return [vectors.get(key) for key in keys]

    async def _encode(self, rows: Sequence[Row]) -> Sequence[Encoding]:
        """Encode messages together; if that fails, one by one, so that no text blocks the others."""
        steps = encode_in_steps(self._embedder, [cut_for_model(row) for row in rows])
        result = None
        while result is None:
            result = await asyncio.get_running_loop().run_in_executor(self._thread, advance, steps)
        if not isinstance(result, Exception):
            return result
        if len(rows) != 1:
            return [(await self._encode([row]))[0] for row in rows]
        _log.error("message %s cannot be embedded and will be found by its words only", rows[0]["id"], exc_info=result)
        return [Encoding([0.0] * self._embedder.dimension)]

    def _seal(self, value: bytes) -> bytes:
        return zlib.crc32(value, self.seal).to_bytes(_CHECKSUM) + value

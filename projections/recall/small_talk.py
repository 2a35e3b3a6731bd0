"""Tell how near a turn is to small talk, in whatever words. `wording` knows only the usual phrases.

"I enjoyed our talk" matches every earlier farewell as well as a question matches its answer, and needs none of them.
"""

from __future__ import annotations

import asyncio

import numpy as np
from numpy.typing import NDArray

from mnemolog.domain.ports.storage import Embedder
from mnemolog.projections.embedding.encoding import Encoding
from mnemolog.projections.embedding.model_traits import find_traits
from mnemolog.projections.embedding.query_batcher import QueryBatcher
from mnemolog.projections.recall.languages import ENGLISH
from mnemolog.projections.recall.weights import WEIGHTS
from mnemolog.projections.recall.wording import has_question


class SmallTalk:
    """The mean vectors of greetings and of thanks, made when they are first needed. Belongs to one event loop."""

    def __init__(self, embedder: Embedder, batcher: QueryBatcher) -> None:
        self._embedder = embedder
        self._batcher = batcher
        self._lock = asyncio.Lock()
        self._centres: NDArray[np.float64] | None = None

    async def add_level(self, text: str, encoding: Encoding) -> Encoding:
        """Return the encoding of a turn with its level of small talk. Raises what the model raises."""
        scale = find_traits(self._embedder.model).small_talk
        # A question has no level, since "Who am I?" is as near to a greeting as many greetings are.
        if scale is None or has_question(text):
            return encoding
        async with self._lock:
            if self._centres is None:
                self._centres = np.array(
                    [await self._embed_centre(ENGLISH.greetings), await self._embed_centre(ENGLISH.thanks)]
                )
        cosine = float(np.vecdot(self._centres, np.asarray(encoding.vector)).max())
        level = float(np.interp(cosine, scale, (0.0, WEIGHTS.small_talk_level)))
        return encoding._replace(small_talk_level=level)

    async def _embed_centre(self, phrases: str) -> NDArray[np.float64]:
        encodings = await asyncio.gather(
            *(self._batcher.encode(phrase.replace("_", " ")) for phrase in phrases.split())
        )
        total: NDArray[np.float64] = np.sum([encoding.vector for encoding in encodings], axis=0)
        return total / float(np.linalg.norm(total))

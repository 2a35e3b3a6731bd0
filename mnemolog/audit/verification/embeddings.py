"""Compare stored vectors with fresh embeddings of their texts.

The vectors must be equal except for rounding. A built-in model, however, may have run in integers or in floats:

1. A vector is correct if it equals the embedding in either precision.
2. Integer results vary slightly between processors, so a close vector is also accepted.
3. A close vector is still wrong if it equals the embedding of another such text. This detects swapped vectors even if
   their texts are nearly identical.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from mnemolog.domain.ports.audit import StoredPoint
from mnemolog.domain.ports.storage import LEAST_COSINE_ACROSS_PRECISIONS, embedded_part

EmbedTexts = Callable[[Sequence[str]], Sequence[Sequence[float]]]
_Matrix = NDArray[np.float32]

_EQUAL_COSINE = 0.999
"""Vectors with at least this cosine differ only by rounding."""
_BATCH_TEXTS = 64
_MOST_CLOSE_VECTORS = 2_048
"""How many close vectors to compare with each other at once. Only an index built on another processor has more."""


class _CloseVector(NamedTuple):
    id: str
    stored: _Matrix
    expected: _Matrix


class EmbeddingCheck:
    """Finds points whose vector does not match the embedding of their text."""

    def __init__(self, embed: EmbedTexts, embed_in_other_precision: EmbedTexts | None = None) -> None:
        """`embed_in_other_precision` is used to recheck near matches, for models that can run in two precisions."""
        self._embed = embed
        self._embed_in_other_precision = embed_in_other_precision
        self._batch: list[tuple[StoredPoint, str]] = []
        self._close: list[_CloseVector] = []
        self._wrong_ids: list[str] = []

    def add(self, point: StoredPoint, text: str) -> None:
        """Add a point to the batch, and check the batch if it is full."""
        self._batch.append((point, embedded_part(text)))
        if len(self._batch) == _BATCH_TEXTS:
            self._compare_batch()
        if len(self._close) >= _MOST_CLOSE_VECTORS:
            self._find_swapped()

    def finish(self) -> list[str]:
        """Check the remaining points, and return the ids of all wrong vectors."""
        self._compare_batch()
        self._find_swapped()
        return self._wrong_ids

    def _compare_batch(self) -> None:
        """Embed the batch's texts and record any mismatches. Near matches are left for `_find_swapped`."""
        batch, self._batch = self._batch, []
        if not batch:
            return

        vectors = self._embed([text for _, text in batch])
        unequal = []
        for (point, text), vector in zip(batch, vectors, strict=True):
            cosine = _compute_cosine(point.vector, vector)
            if cosine >= _EQUAL_COSINE:
                continue
            if self._embed_in_other_precision and cosine >= LEAST_COSINE_ACROSS_PRECISIONS:
                unequal.append((point, text, vector))
            else:
                self._wrong_ids.append(point.id)

        # Accept close vectors that match the embedding in the other precision. Save the rest, to check whether they
        # were swapped.
        if unequal and self._embed_in_other_precision:
            other_vectors = self._embed_in_other_precision([text for _, text, _ in unequal])
            for (point, _, vector), other in zip(unequal, other_vectors, strict=True):
                if _compute_cosine(point.vector, other) < _EQUAL_COSINE:
                    expected = np.stack([_normalise(vector), _normalise(other)])
                    self._close.append(_CloseVector(point.id, _normalise(point.vector), expected))

    def _find_swapped(self) -> None:
        """Detect swapped vectors: near matches that are identical to the embedding of a different text."""
        close, self._close = self._close, []
        if close:
            expected = np.concatenate([vector.expected for vector in close])
            self._wrong_ids += [vector.id for vector in close if (expected @ vector.stored).max() >= _EQUAL_COSINE]


def _normalise(vector: Sequence[float]) -> _Matrix:
    array = np.asarray(vector, dtype=np.float32)
    return array / np.float32(np.linalg.norm(array) or 1)


def _compute_cosine(left: Sequence[float], right: Sequence[float]) -> float:
    """Return the cosine similarity: 1 for two zero vectors, and 0 for vectors of different dimensions."""
    if len(left) != len(right):
        return 0.0
    return float(_normalise(left) @ _normalise(right)) if any(left) or any(right) else 1.0

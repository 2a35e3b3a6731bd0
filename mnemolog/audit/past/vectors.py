"""Embed and rank memories as they were at a past moment.

A vector is cached under the commitment (a hash) of the fact that set its text. It is evicted after `KEEP_SECONDS`
without use, so that erased data soon leaves the cache, too.
"""

from __future__ import annotations

import time
from collections import defaultdict
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from mnemolog.audit.past.rows import PastRow
from mnemolog.domain.ports.audit import OnProgress
from mnemolog.domain.ports.storage import Embedder, QueryText, embedded_part

KEEP_SECONDS = 600
_MAX_CACHED_VECTORS = 20_000
_BATCH_TEXTS = 64

VectorsByKey = Mapping[str, Sequence[float]]
"""Maps each memory's row key to its vector."""


class PastHit(NamedTuple):
    """A memory, and its similarity to a query."""

    row: PastRow
    similarity: float


class _CachedVector(NamedTuple):
    used_at: float
    vector: Sequence[float]


class PastVectors:
    """An embedder with a cache. Several threads may share it."""

    def __init__(self, embedder: Embedder) -> None:
        self._embedder = embedder
        self._cache: dict[bytes, _CachedVector] = {}

    def embed(
        self, memories: Sequence[PastRow], commitments: Mapping[str, bytes], on_progress: OnProgress
    ) -> VectorsByKey:
        """Return the vectors of memories. `commitments` has each row's cache key. Equal texts are embedded once."""
        vectors: dict[bytes, Sequence[float]] = {}
        commitments_by_new_text: dict[str, list[bytes]] = defaultdict(list)
        for row in memories:
            commitment = commitments[row.key]
            if cached := self._cache.get(commitment):
                vectors[commitment] = cached.vector
            else:
                commitments_by_new_text[embedded_part(row.fields["content"])].append(commitment)

        # Sort by length to minimise padding within each batch.
        new_texts = sorted(commitments_by_new_text, key=len)
        for start in range(0, len(new_texts), _BATCH_TEXTS):
            batch = new_texts[start : start + _BATCH_TEXTS]
            for text, vector in zip(batch, self._embedder.embed(batch), strict=True):
                vectors |= dict.fromkeys(commitments_by_new_text[text], vector)
            on_progress("embedding", start + len(batch), len(new_texts))

        now = time.monotonic()
        self._cache.update({commitment: _CachedVector(now, vector) for commitment, vector in vectors.items()})
        self.evict()
        return {row.key: vectors[commitments[row.key]] for row in memories}

    def rank(self, query: str, memories: Sequence[PastRow], vectors: VectorsByKey) -> list[PastHit]:
        """Rank memories by similarity, best first. Ties are broken by exact text match, then by id."""
        (query_vector,) = self._embedder.embed([QueryText(query)])
        hits = [PastHit(row, _compute_similarity(query_vector, vectors[row.key])) for row in memories]
        hits.sort(key=lambda hit: (-hit.similarity, hit.row.fields["content"] != query, str(hit.row.fields["id"])))
        return hits

    def evict(self) -> None:
        """Remove expired vectors from the cache, and evict the oldest ones if it is full."""
        cutoff = time.monotonic() - KEEP_SECONDS
        entries = list(self._cache.items())  # Take a copy, because another thread may add vectors.
        fresh_entries = [(commitment, entry) for commitment, entry in entries if entry.used_at > cutoff]
        self._cache = dict(fresh_entries[-_MAX_CACHED_VECTORS:])


def _compute_similarity(left: Sequence[float], right: Sequence[float]) -> float:
    return min(1.0, max(0.0, sum(float(a) * float(b) for a, b in zip(left, right, strict=True))))

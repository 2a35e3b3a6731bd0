"""Measure the recall of a Qdrant server's approximate index in the largest scopes.

There are two kinds of query: stored vectors, and the means of two stored vectors. An HNSW index finds neighbours of the
first kind more easily.
"""

from __future__ import annotations

import random
from collections.abc import Sequence
from dataclasses import dataclass

import numpy as np
from qdrant_client import AsyncQdrantClient, models

from mnemolog.projections.qdrant_index.client import Collection, translate_errors
from mnemolog.projections.qdrant_index.index import BEAM
from mnemolog.projections.vectors.points import OWNER

_TOP = 10


@dataclass(frozen=True, slots=True)
class Recall:
    """The measured recall at 10 in one scope, for each kind of query."""

    memories: int
    near: float
    between: float


async def measure_recalls(
    client: AsyncQdrantClient, collection: Collection, *, scopes: int = 5, samples: int = 50, seed: int = 0
) -> Sequence[Recall]:
    """Measure the `scopes` largest scopes, largest first. Raises Unavailable."""
    generator = random.Random(seed)  # noqa: S311 -- not for security
    with translate_errors():
        owners = (await client.facet(collection.name, OWNER, limit=scopes, exact=True)).hits
        recalls = []
        for owner in owners:
            scope_filter = models.Filter(
                must=[models.FieldCondition(key=OWNER, match=models.MatchValue(value=owner.value))]
            )
            records, _ = await client.scroll(
                collection.name, scope_filter, limit=2 * samples, with_vectors=True, with_payload=False
            )

            stored = [np.asarray(record.vector, dtype=np.float32) for record in records]
            near = generator.sample(stored, min(samples, len(stored)))
            # Cosine similarity ignores length, so there is no need to divide the sum.
            between = [first + second for first, second in zip(near, reversed(near), strict=True)]
            near_recall = await _measure_recall(client, collection, scope_filter, near)
            between_recall = await _measure_recall(client, collection, scope_filter, between)
            recalls.append(Recall(owner.count, near_recall, between_recall))

    return recalls


async def _measure_recall(
    client: AsyncQdrantClient, collection: Collection, scope_filter: models.Filter, queries: Sequence[np.ndarray]
) -> float:
    """Return the mean fraction of the exact nearest neighbours that approximate search also finds."""
    shares = []
    for query in queries:
        ids: list[set[object]] = []
        for exact in (True, False):
            answer = await client.query_points(
                collection.name,
                query=query.tolist(),
                query_filter=scope_filter,
                search_params=models.SearchParams(exact=exact, hnsw_ef=None if exact else BEAM),
                limit=_TOP,
            )
            ids.append({point.id for point in answer.points})

        exact_ids, approximate_ids = ids
        shares.append(len(exact_ids & approximate_ids) / max(len(exact_ids), 1))

    return sum(shares) / max(len(shares), 1)

"""Searches on a Qdrant server, exact and with its approximate index, and how much that index finds.

`MNEMOLOG_QDRANT=http://… make bench ARGS=qdrant`, or `python -m bench.qdrant URL [MEMORIES]`. The vectors are those of
real texts, because the quality of an index depends on their distribution.
"""

from __future__ import annotations

import asyncio
import json
import math
import os
import statistics
import sys
import time
import uuid
from pathlib import Path

import numpy as np
from numpy.typing import NDArray
from qdrant_client import AsyncQdrantClient, models

from bench.filling import sentences
from bench.search import scan
from mnemolog.domain.ports.storage import Point, Scope
from mnemolog.process import setup
from mnemolog.process.server_process import run
from mnemolog.projections.embedding.model_files import DEFAULT_MODEL
from mnemolog.projections.embedding.prepared_models import load
from mnemolog.projections.qdrant_index.client import Collection, connect
from mnemolog.projections.qdrant_index.index import EXACT_UP_TO, QdrantVectors
from mnemolog.projections.qdrant_index.recall import measure_recalls
from mnemolog.providers.embedding_model import locate_model_cache

MEMORIES = 120_000
_BATCH = 1_000
_QUERIES = 100
_TIMEOUT = 3_600.0
_QUIET = 5
_SCOPE = Scope("bench", "a", "i")


def qdrant(_: Path) -> dict[str, float]:
    """Return the figures of the server in MNEMOLOG_QDRANT."""
    url = os.environ.get("MNEMOLOG_QDRANT")
    if not url:
        sys.exit("MNEMOLOG_QDRANT must name the Qdrant server to measure, such as http://127.0.0.1:6333")
    return measure_qdrant(url)


def measure_qdrant(url: str, memories: int = MEMORIES) -> dict[str, float]:
    """Return times in milliseconds, rates per second, and the share of correct results."""
    exported = locate_model_cache()
    run("models", "export", "--models", str(exported), "--model", DEFAULT_MODEL)
    embedder = load(DEFAULT_MODEL, exported)
    rows = np.asarray(embedder.embed(sentences(memories + _QUERIES, seed=7)))
    where = Collection(f"bench-{uuid.uuid4().hex[:8]}", embedder.model, embedder.dimension)
    figures = asyncio.run(_measure_index(url, where, rows[:memories], rows[memories:]))
    return figures | {f"reference: bare scan of {memories:,} vectors, p50 ms": scan(memories, embedder.dimension)}


async def _measure_index(
    url: str, where: Collection, rows: NDArray[np.float32], queries: NDArray[np.float32]
) -> dict[str, float]:
    client = connect(url, seconds=300)
    vectors = QdrantVectors(client, where, exact_up_to=math.inf)
    through = QdrantVectors(client, where, exact_up_to=min(EXACT_UP_TO, len(rows) // 2))
    begun = time.perf_counter()
    for first in range(0, len(rows), _BATCH):
        points = [Point(str(uuid.uuid4()), 0, _SCOPE, row.tolist()) for row in rows[first : first + _BATCH]]
        await vectors.apply(0, points, [], first + _BATCH)
    filled = time.perf_counter() - begun
    await _wait_for_index(client, where)
    settled = time.perf_counter() - begun
    figures = {
        "memories of one owner": len(rows),
        "upserted per second": round(len(rows) / filled),
        "until the server's index was built, s": round(settled),
        "all of them compared, p50 ms": await _p50(vectors, queries),
        "through the server's index, p50 ms": await _p50(through, queries),
    }
    (recall,) = await measure_recalls(client, where, scopes=1, samples=_QUERIES)
    figures |= {
        "recall of the first ten, queries near a memory": round(recall.near, 3),
        "recall of the first ten, queries between two": round(recall.between, 3),
        "recall of the first ten, other texts": await _recall(vectors, through, queries),
    }
    await client.delete_collection(where.name)
    await client.close()
    return figures


async def _wait_for_index(client: AsyncQdrantClient, where: Collection) -> None:
    """Wait until the server has been idle for some seconds, because indexing starts shortly after the last write."""
    deadline, quiet = time.monotonic() + _TIMEOUT, 0
    while quiet < _QUIET:
        if time.monotonic() > deadline:
            sys.exit(f"the server has not built its index within {_TIMEOUT:.0f} s")
        await asyncio.sleep(1)
        status = (await client.get_collection(where.name)).status
        quiet = quiet + 1 if status == models.CollectionStatus.GREEN else 0


async def _p50(vectors: QdrantVectors, queries: NDArray[np.float32]) -> float:
    took = []
    for query in queries:
        begun = time.perf_counter()
        await vectors.search(_SCOPE, query.tolist(), 10)
        took.append(time.perf_counter() - begun)
    return round(statistics.median(took) * 1e3, 2)


async def _recall(exact: QdrantVectors, through: QdrantVectors, queries: NDArray[np.float32]) -> float:
    shares = []
    for query in queries.tolist():
        true, approximate_ids = [
            {hit.id for hit in await searched_index.search(_SCOPE, query, 10)} for searched_index in (exact, through)
        ]
        shares.append(len(true & approximate_ids) / len(true))
    return round(statistics.mean(shares), 3)


def main() -> None:
    """Measure and print JSON."""
    setup.set_up()
    url, *size = sys.argv[1:]
    print(json.dumps(measure_qdrant(url, *(int(argument) for argument in size)), indent=2))


if __name__ == "__main__":
    main()

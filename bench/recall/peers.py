"""The products that recall is compared with. Both use hybrid search with mnemolog's model."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from pathlib import Path

from bench.systems import HITS, Mem0Peer
from mnemolog.domain.ports.storage import Embedder

LANCEDB = "lancedb==0.42.1"
PACKAGES = (LANCEDB, "mem0ai==2.2.1", "fastembed==0.10.0")
"""These are installed separately, because fastembed enables BM25 in mem0, which would skew the speed comparison."""

Search = Callable[[str], Sequence[str]]


def fill_lancedb(folder: Path, embedder: Embedder, texts: Sequence[str], hits: int = HITS) -> Search:
    """Return LanceDB's hybrid search, with its default full-text index and rank fusion."""
    import lancedb

    vectors = embedder.embed(texts)
    rows = [{"text": text, "vector": list(map(float, vector))} for text, vector in zip(texts, vectors, strict=True)]
    table = lancedb.connect(folder).create_table("messages", rows)
    table.create_fts_index("text")

    def search(query: str) -> list[str]:
        vector = list(map(float, embedder.embed([query])[0]))
        return [
            row["text"] for row in table.search(query_type="hybrid").vector(vector).text(query).limit(hits).to_list()
        ]

    return search


def fill_mem0(folder: Path, embedder: Embedder, texts: Sequence[str]) -> Search:
    """Return mem0's search with BM25. Raises if BM25 cannot be loaded, since mem0 would silently skip it."""
    from fastembed import SparseTextEmbedding

    SparseTextEmbedding(model_name="Qdrant/bm25")
    peer = Mem0Peer(folder, embedder)
    for text in texts:
        peer.add(text, "person")
    return lambda query: peer.search(query, "person")


PEERS = {"lancedb": fill_lancedb, "mem0": fill_mem0}

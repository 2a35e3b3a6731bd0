"""A common interface for the compared products. Each imports its library when opened.

`python -m bench.systems NAME FOLDER MODEL PERSON PEOPLE` opens one, searches once, and prints its CPU time.
"""

from __future__ import annotations

import os
import sys
import time
import uuid
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any, Protocol

if TYPE_CHECKING:
    from mnemolog.domain.ports.storage import Embedder

OURS = "mnemolog"
HITS = 10


class MemorySystem(Protocol):
    """Stores and searches memories."""

    def add(self, text: str, user: str) -> None:
        """Store a memory durably."""
        ...

    def search(self, query: str, user: str) -> Sequence[str]:
        """Return the ten best memories of a person."""
        ...


class Mnemolog:
    """An in-process folder with default settings."""

    def __init__(self, folder: Path) -> None:
        from mnemolog import Memory

        self.memory = Memory(folder, tenant="bench")

    def add(self, text: str, user: str) -> None:
        """Store a text."""
        self.memory.add(text, user=user)

    def add_many(self, texts: Sequence[str], user: str) -> None:
        """Store texts with one call."""
        self.memory.add_many([{"text": text} for text in texts], user=user)

    def search(self, query: str, user: str) -> Sequence[str]:
        """Return the top ten texts, once all of the person's texts are embedded."""
        while (hits := self.memory.search(query, user=user, limit=HITS)).missing:
            pass
        return [hit.text for hit in hits]

    def close(self) -> None:
        """Close the folder."""
        self.memory.close()


class ChromaPeer:
    """A chromadb collection. Single-person collections are not `filtered`, which is much faster."""

    def __init__(self, folder: Path, embedder: Embedder, *, filtered: bool = True) -> None:
        import chromadb

        self._client = chromadb.PersistentClient(str(folder), chromadb.Settings(anonymized_telemetry=False))
        self._memories = self._client.get_or_create_collection("memories", embedding_function=None)
        self._embedder = embedder
        self._embed_queries: Callable[[list[str]], Any] = embedder.embed
        self._filtered = filtered

    def insert(self, users: Sequence[str], texts: Sequence[str], vectors: Any) -> None:
        """Store texts with precomputed vectors."""
        self._memories.add(_make_ids(len(texts)), vectors, [{"user": user} for user in users], list(texts))

    def add(self, text: str, user: str) -> None:
        """Store a text."""
        self.add_many([text], user)

    def add_many(self, texts: Sequence[str], user: str) -> None:
        """Embed and store texts with one call each."""
        self.insert([user] * len(texts), texts, self._embedder.embed(texts))

    def search(self, query: str, user: str, *, filtered: bool = False) -> Sequence[str]:
        """Return the top ten texts."""
        where = {"user": user} if filtered or self._filtered else None
        return list(self._memories.query(self._embed_queries([query]), n_results=HITS, where=where)["documents"][0])

    def close(self) -> None:
        """Close the folder."""
        self._client.close()


class Mem0Peer:
    """mem0 on its default store, without a language model."""

    def __init__(self, folder: Path, embedder: Embedder) -> None:
        os.environ.update(MEM0_TELEMETRY="False", OPENAI_API_KEY="unused")
        from mem0 import Memory

        class Model:
            def embed(self, text: str, *_: object, **__: object) -> list[float]:
                return self.embed_batch([text])[0]

            def embed_batch(self, texts: list[str], *_: object, **__: object) -> list[list[float]]:
                return [list(map(float, vector)) for vector in embedder.embed(texts)]

        store = {"path": str(folder / "vectors"), "on_disk": True, "embedding_model_dims": embedder.dimension}
        self._memory = Memory.from_config(
            {"vector_store": {"provider": "qdrant", "config": store}, "history_db_path": str(folder / "history.db")}
        )
        self._memory.embedding_model = Model()

    def insert(self, users: Sequence[str], texts: Sequence[str], vectors: Any) -> None:
        """Store texts with precomputed vectors."""
        payloads = [{"user_id": user, "data": text} for user, text in zip(users, texts, strict=True)]
        self._memory.vector_store.insert(vectors.tolist(), payloads, _make_ids(len(texts)))

    def add(self, text: str, user: str) -> None:
        """Store a text."""
        self._memory.add(text, user_id=user, infer=False)

    def search(self, query: str, user: str) -> Sequence[str]:
        """Return the top ten texts."""
        response = self._memory.search(query, top_k=HITS, filters={"user_id": user}, threshold=0.0)
        return [hit["memory"] for hit in response["results"]]

    def close(self) -> None:
        """Close the folder."""
        self._memory.vector_store.client.close()


def _make_ids(count: int) -> list[str]:
    return [str(uuid.uuid4()) for _ in range(count)]


def _search_once(name: str, folder: str, models: str, user: str, people: str) -> None:
    system: Mnemolog | ChromaPeer
    if name == OURS:
        system = Mnemolog(Path(folder))
    else:
        from mnemolog.projections.embedding.model_files import DEFAULT_MODEL
        from mnemolog.projections.embedding.prepared_models import load

        system = ChromaPeer(Path(folder), load(DEFAULT_MODEL, Path(models)), filtered=int(people) > 1)
    assert len(system.search("What does she drink?", user)) == HITS
    sys.stdout.write(f"{time.process_time()}\n")
    sys.stdout.flush()
    sys.stdin.read()  # wait while the parent measures this process's memory
    system.close()


if __name__ == "__main__":
    _search_once(*sys.argv[1:])

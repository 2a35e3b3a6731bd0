"""Change the embedding model on a Qdrant server, while searches continue in the old model's collection.

1. The new collection is filled from the log while workers keep the old one up to date. It stores its own checkpoints,
   so an interrupted migration can resume.
2. Sample memories are searched for by their own text in both collections. If the new collection finds fewer, it is only
   used with `accept`.
3. The alias is switched atomically. The old collection remains correct as long as its workers run. Delete it separately
   once no gateway uses the old model.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import NamedTuple

from qdrant_client import AsyncQdrantClient

from mnemolog.domain.ports.audit import OnProgress, ignore_progress
from mnemolog.domain.ports.storage import Embedder, Log, Store
from mnemolog.projections.qdrant_index.client import Collection, prepare, resolve_alias, switch_alias
from mnemolog.projections.qdrant_index.index import QdrantVectors
from mnemolog.projections.vectors.reindexing import Index, IndexComparison, Reindexer


class IndexedModel(NamedTuple):
    """A model and the collection of its vectors."""

    embedder: Embedder
    collection: Collection


@dataclass(frozen=True, slots=True)
class MigrationResult:
    """The result of a migration. `moved` is True if the new index is now in use."""

    compared: IndexComparison
    moved: bool


class Migration:
    """A migration of all partitions. `old` is None if its model is not available for comparison."""

    def __init__(  # noqa: PLR0913 -- built in one place
        self,
        client: AsyncQdrantClient,
        log: Log,
        store: Store,
        old: IndexedModel | None,
        new: IndexedModel,
        partitions: int,
        on_progress: OnProgress = ignore_progress,
        *,
        seed: int = 0,
    ) -> None:
        """`on_progress` receives progress reports; `seed` selects the samples."""
        self._client = client
        self._reindexing = Reindexer(log, store, partitions, on_progress, seed)
        self._old = old
        self._new = new

    async def run(self, *, accept: bool = False) -> MigrationResult:
        """Fill the new index, compare it with the old one, and switch the alias to it.

        If the comparison is poor, the alias is switched only with `accept`. Raises Unavailable. A retry resumes where
        the migration stopped.
        """
        await prepare(self._client, self._new.collection)
        new = Index(QdrantVectors(self._client, self._new.collection), self._new.embedder)
        old = self._old and Index(QdrantVectors(self._client, self._old.collection), self._old.embedder)
        await self._reindexing.fill(new)

        comparison = await self._reindexing.compare(new, old)
        if not comparison.good and not accept:
            return MigrationResult(comparison, moved=False)
        await self._reindexing.fill(new)

        former = await resolve_alias(self._client, self._new.collection)
        if former not in {None, self._new.collection.name}:
            await switch_alias(self._client, self._new.collection)
        return MigrationResult(comparison, moved=True)

"""Build an index for a new embedding model from the log, and compare it with the old one.

1. The checkpoints are in the index, so an interrupted run continues where it stopped.
2. Memories sampled from the whole log are searched for by their own text in both indexes. Only facts already in the new
   index are sampled, since writes continue meanwhile.
"""

from __future__ import annotations

import random
from collections.abc import Sequence
from dataclasses import dataclass
from itertools import pairwise
from typing import NamedTuple

from mnemolog.domain.ports.audit import OnProgress
from mnemolog.domain.ports.storage import (
    LEAST_COSINE_ACROSS_PRECISIONS,
    Embedder,
    Log,
    Scope,
    Store,
    VectorHit,
    Vectors,
    embedded_part,
)
from mnemolog.domain.text.plurals import format_count
from mnemolog.projections.embedding.encoding import TextRefused
from mnemolog.projections.vectors.indexer import Indexer
from mnemolog.projections.vectors.memory_changes import changes
from mnemolog.projections.views import keys

_SAMPLES = 25
"""The maximum number of samples per partition."""
_PAGE_FACTS = 250
_TOP = 10


class Index(NamedTuple):
    """A vector index and its model."""

    vectors: Vectors
    embedder: Embedder


class _LoggedText(NamedTuple):
    key: str
    tenant: str
    version: int


class _Sample(NamedTuple):
    partition: int
    id: str
    scope: Scope
    text: str


@dataclass(frozen=True, slots=True)
class IndexComparison:
    """The result of searching both indexes for `asked` sample memories, counting hits in the top ten.

    `found_before` is None if there is no old index. `alike` is the fraction of hits in common.
    """

    asked: int
    found_before: int | None
    found: int
    alike: float

    @property
    def good(self) -> bool:
        """Whether the new index is at least as good as the old one. Without an old index, it must find every sample."""
        return self.found >= (self.asked if self.found_before is None else self.found_before)

    def text(self) -> str:
        """Return a human-readable summary."""
        if self.found_before is None:
            return f"searched for {format_count(self.asked, 'memory')} by text: the new index finds {self.found}\n"
        return (
            f"searched for {format_count(self.asked, 'memory')} by text: the new index finds {self.found}, "
            f"the old one {self.found_before}; {self.alike:.0%} of the first ten hits are the same\n"
        )


class Reindexer:
    """Fills and compares indexes for all partitions of a log."""

    def __init__(self, log: Log, store: Store, partitions: int, on_progress: OnProgress, seed: int) -> None:
        self._log = log
        self._store = store
        self._partitions = range(partitions)
        self._on_progress = on_progress
        self._random = random.Random(seed)  # noqa: S311 -- only for sampling
        self._filled = [0] * partitions

    async def fill(self, index: Index) -> None:
        """Index every partition up to its views' current offset."""
        indexers = [
            Indexer(self._log, self._store, *index, partition, partitions=len(self._partitions))
            for partition in self._partitions
        ]
        ends = [await self._read_view_offset(partition) for partition in self._partitions]

        filling = set(self._partitions)
        while filling:
            for partition in sorted(filling):
                indexer = indexers[partition]
                if not await indexer.step() or indexer.offset >= ends[partition]:
                    filling.discard(partition)

            self._filled = [max(indexer.offset, 0) for indexer in indexers]
            filled = sum(min(indexer.offset, end) for indexer, end in zip(indexers, ends, strict=True))
            self._on_progress("fill", filled if filling else sum(ends), sum(ends))

    async def compare(self, new: Index, old: Index | None) -> IndexComparison:
        """Search both indexes for sampled memories, and return their hit counts and overlap."""
        samples = [sample for partition in self._partitions for sample in await self._choose_samples(partition)]
        new_finds = 0
        old_finds = 0
        overlap_sum = 0.0

        for number, sample in enumerate(samples):
            new_hits = await _search_sample(new, sample)
            new_finds += await self._is_found(new_hits, sample)
            if old is not None:
                old_hits = await _search_sample(old, sample)
                old_finds += await self._is_found(old_hits, sample)
                overlap_sum += len({hit.id for hit in new_hits} & {hit.id for hit in old_hits}) / max(len(old_hits), 1)
            self._on_progress("compare", number + 1, len(samples))
        return IndexComparison(len(samples), old_finds if old else None, new_finds, overlap_sum / max(len(samples), 1))

    async def _read_view_offset(self, partition: int) -> int:
        checkpoint = await self._store.read_checkpoint(partition)
        return checkpoint.offset if checkpoint else 0

    async def _is_found(self, hits: Sequence[VectorHit], sample: _Sample) -> bool:
        """Return whether the hits include the sample, or another memory with the same text."""
        similar_ids = [hit.id for hit in hits if hit.similarity > LEAST_COSINE_ACROSS_PRECISIONS]
        if sample.id in similar_ids:
            return True
        rows = await self._store.rows(
            sample.partition, [keys.memory(sample.scope.tenant, identifier) for identifier in similar_ids]
        )
        return any(row is not None and row.get("content") == sample.text for row in rows)

    async def _choose_samples(self, partition: int) -> Sequence[_Sample]:
        """Sample unchanged memories from across the indexed range."""
        end = self._filled[partition]
        # Split the log at random offsets, and take the first text in each range.
        drawn = set[_LoggedText]()
        starts = {0, *(self._random.randrange(end) for _ in range(_SAMPLES - 1) if end)}
        for start, stop in pairwise([*sorted(starts), end]):
            if first := await self._find_first_text(partition, start, stop):
                drawn.add(first)

        candidates = sorted(drawn)
        rows = await self._store.rows(partition, [text.key for text in candidates])
        samples = []
        for text, row in zip(candidates, rows, strict=True):
            if row is not None and "agent" in row and row.get("text_version") == text.version:
                scope = Scope(text.tenant, row["agent"], row["invoker"])
                samples.append(_Sample(partition, row["id"], scope, row["content"]))
        return samples

    async def _find_first_text(self, partition: int, start: int, stop: int) -> _LoggedText | None:
        """Return the first memory text in a range, paging past runs of messages."""
        while start < stop and (records := await self._log.facts(partition, start, min(stop - start, _PAGE_FACTS))):
            texts, _ = changes([record for record in records if record.offset < stop])
            for identifier, (tenant, version, _) in texts.items():
                return _LoggedText(keys.memory(tenant, identifier), tenant, version)
            start = records[-1].offset + 1
        return None


async def _search_sample(index: Index, sample: _Sample) -> Sequence[VectorHit]:
    try:
        (vector,) = index.embedder.embed([embedded_part(sample.text)])
    except TextRefused:  # The model would also have rejected this text during indexing.
        return []
    return await index.vectors.search(sample.scope, vector, _TOP)

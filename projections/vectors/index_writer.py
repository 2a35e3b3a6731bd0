"""Write one partition's points to the vector index, and track the index's checkpoint."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress

from mnemolog.domain.ports.checkpoints import advance_checkpoint
from mnemolog.domain.ports.storage import (
    Checkpoint,
    Point,
    Vectors,
)
from mnemolog.domain.values.records import FactRecord
from mnemolog.projections.vectors.memory_changes import changes, is_about_memory
from mnemolog.projections.vectors.points import IndexFull

_CHECKPOINT_FACTS = 1_000
"""The checkpoint is stored after this many facts, even if no memory has changed."""

SelectMessages = Callable[[Sequence[str]], Awaitable[Sequence[str]]]
"""A callback that narrows erased message ids down to those that are in the index or may still be added."""


class IndexWriter:
    """Owns the checkpoint of one partition. `commit` is the only write that advances the checkpoint."""

    def __init__(self, vectors: Vectors, partition: int, select_messages: SelectMessages | None) -> None:
        self._vectors = vectors
        self._partition = partition
        self._select_messages = select_messages
        self.stored = Checkpoint(-1)
        """The checkpoint that is stored in the index."""
        self._reached = self.stored
        """The checkpoint after the last batch. This is ahead of `stored` if that batch needed no write."""

    def reset(self, stored: Checkpoint) -> None:
        """Continue from a checkpoint that was loaded from the index."""
        self.stored = self._reached = stored

    async def commit(self, records: Sequence[FactRecord], points: Sequence[Point], removed_ids: set[str]) -> int:
        """Write a batch's changes together with the new checkpoint, and return the offset after the batch."""
        reached = advance_checkpoint(self._reached, records)
        is_due = reached.offset - self.stored.offset > _CHECKPOINT_FACTS
        # Advance the checkpoint even if there are no points, since a search may be waiting for a text that was removed
        # or cannot be embedded.
        if removed_ids or any(map(is_about_memory, records)) or is_due:
            await self._vectors.apply(self._partition, points, await self._list_removals(records, removed_ids), reached)
            self.stored = reached
        self._reached = reached
        return reached.offset

    async def check_space(self) -> None:
        """Send an empty write, which raises IndexFull if the index is out of space."""
        await self.add(())

    async def add(self, points: Sequence[Point]) -> None:
        """Write points without advancing the checkpoint."""
        await self._vectors.apply(self._partition, points, (), self.stored)

    async def remove(self, records: Sequence[FactRecord], removed_ids: set[str]) -> None:
        """Apply the removals in these records without advancing the checkpoint."""
        await self._vectors.apply(self._partition, (), await self._list_removals(records, removed_ids), self.stored)

    async def remove_existing(self, removed_ids: set[str]) -> None:
        """Delete the points that exist for these ids. This works even if the index is full."""
        if stored_ids := await self._vectors.find_stored(sorted(removed_ids)):
            with suppress(IndexFull):  # A full index still deletes the points. A later batch adds their tombstones.
                await self._vectors.apply(self._partition, (), stored_ids, self.stored)

    async def _list_removals(self, records: Sequence[FactRecord], removed_ids: set[str]) -> list[str]:
        """Return the ids that these records remove, excluding messages that will never be indexed."""
        if self._select_messages is None or not removed_ids:
            return sorted(removed_ids)
        _, message_ids = changes([record for record in records if not is_about_memory(record)])
        selected_ids = await self._select_messages(sorted(message_ids)) if message_ids else ()
        return sorted((removed_ids - message_ids).union(selected_ids))

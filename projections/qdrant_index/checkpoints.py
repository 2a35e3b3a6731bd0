"""The checkpoints in a collection on a Qdrant server.

1. A partition's points are spread across all shards, and a shard can be lost or restored on its own. Each shard
   therefore has a copy of the checkpoint, and the lowest copy wins.
2. A copy is only replaced if it still has the offset that the writer read, so a batch cannot mask data loss.
3. The first copy stores the number of copies.
4. A failed write may have reached only some replicas, which would then disagree forever. It is therefore rolled back
   before the next read.
"""

from __future__ import annotations

import uuid
from collections import defaultdict
from collections.abc import Callable, Mapping
from contextlib import suppress

from qdrant_client import AsyncQdrantClient, models

from mnemolog.domain.ports.storage import Checkpoint
from mnemolog.domain.values.errors import Unavailable
from mnemolog.projections.qdrant_index.client import Collection, CollectionMissing, translate_errors, upsert
from mnemolog.projections.qdrant_index.shards import spread_id
from mnemolog.projections.vectors.points import (
    CHECKPOINT_FIELDS,
    OFFSET,
    IndexFull,
    decode_checkpoint,
    encode_checkpoint,
    make_checkpoint_id,
)

_COPIES = "copies"
_BEGINNING = Checkpoint(0)
_Copies = Mapping[str, Checkpoint]


def make_message_checkpoint_id(partition: int) -> uuid.UUID:
    """Return the id of the checkpoint up to which a partition's messages are embedded."""
    return uuid.uuid5(make_checkpoint_id(partition), "messages")


async def read_copies(
    client: AsyncQdrantClient, name: str, first_id: uuid.UUID, expected_count: int = 1
) -> tuple[Checkpoint | None, _Copies]:
    """Read all copies of a checkpoint, and return the lowest along with the copies. Raises Unavailable.

    The lowest is None if any copy is missing.
    """
    ids = spread_id(first_id, expected_count)
    with translate_errors():
        records = await client.retrieve(name, list(ids), [*CHECKPOINT_FIELDS, _COPIES])
    payloads = {str(record.id): record.payload for record in records if record.payload}
    copies = {identifier: decode_checkpoint(fields) for identifier, fields in payloads.items()}

    count = payloads.get(ids[0], {}).get(_COPIES)
    if count is None:
        return copies.get(ids[0]), copies
    if count != expected_count:
        return await read_copies(client, name, first_id, count)
    if len(copies) < count:
        return None, copies
    return min(copies.values(), key=lambda copy: copy.offset), copies


class Checkpoints:
    """Stores one kind of checkpoint for each partition. All coroutines may raise Unavailable."""

    def __init__(
        self, client: AsyncQdrantClient, get_collection: Callable[[], Collection], make_id: Callable[[int], uuid.UUID]
    ) -> None:
        self._client = client
        self._get_collection = get_collection
        self._make_id = make_id
        self._seen: dict[int, _Copies] = {}
        """The copies that were last read or written for each partition (rule 2)."""
        self._unconfirmed: dict[int, _Copies] = {}
        """The copies of failed writes that still have to be rolled back (rule 4)."""
        self._shards: dict[int, int] = {}
        """Caches the collection's shard count for each partition's writer."""

    def is_loaded(self, partition: int) -> bool:
        """Return whether a partition's checkpoint has been read, which must happen before writing a batch."""
        return partition in self._seen

    async def load(self, partition: int) -> Checkpoint | None:
        """Return a partition's checkpoint, or None. Raises CollectionMissing.

        The next `save` only takes effect if the checkpoint still has this value.
        """
        await self._roll_back(partition)

        name = self._get_collection().name
        expected_count = len(self._seen.get(partition, ())) or 1
        try:
            stored, self._seen[partition] = await read_copies(
                self._client, name, self._make_id(partition), expected_count
            )
        except CollectionMissing:
            self._seen[partition] = {}
            raise
        return stored

    async def save(self, partition: int, checkpoint: Checkpoint) -> None:
        """Update each copy that is unchanged since it was read.

        Without a prior read, only missing copies are written.
        """
        seen = self._seen.setdefault(partition, {})
        if len(seen) != self._shards.get(partition):
            with translate_errors():
                description = await self._client.get_collection(self._get_collection().name)
            self._shards[partition] = description.config.params.shard_number or 1

        copies = dict.fromkeys(spread_id(self._make_id(partition), self._shards[partition]), checkpoint)
        try:
            await self._replace(partition, seen, copies)
        except (IndexFull, CollectionMissing):
            raise
        except Unavailable:
            self._unconfirmed[partition] = copies
            raise
        self._seen[partition] = copies

    async def _roll_back(self, partition: int) -> None:
        attempted = self._unconfirmed.get(partition)
        if attempted is None:
            return

        seen = self._seen[partition]
        # Use the lower offset, since the failed write may have been a rewind that must not be undone.
        earlier = {
            identifier: min(copy, seen.get(identifier, _BEGINNING), key=lambda checkpoint: checkpoint.offset)
            for identifier, copy in attempted.items()
        }
        with suppress(IndexFull, CollectionMissing):
            await self._replace(partition, attempted, earlier)
        self._unconfirmed.pop(partition, None)

    async def _replace(self, partition: int, old: _Copies, new: _Copies) -> None:
        """Replace each copy that still has its `old` value. A missing copy counts as offset 0."""
        collection = self._get_collection()
        points_by_offset = defaultdict[int, list[models.PointStruct]](list)
        for identifier, checkpoint in new.items():
            fields = encode_checkpoint(partition, checkpoint) | {_COPIES: len(new)}
            point = models.PointStruct(id=identifier, vector=[0.0] * collection.dimension, payload=fields)
            points_by_offset[old.get(identifier, _BEGINNING).offset].append(point)

        writes = []
        # Write the first copy last, because it stores the number of copies.
        for offset, points in reversed(points_by_offset.items()):
            unmoved = models.Filter(must=[models.FieldCondition(key=OFFSET, match=models.MatchValue(value=offset))])
            mode = models.UpdateMode.UPDATE_ONLY if offset else models.UpdateMode.UPSERT
            writes.append(models.PointsList(points=points, update_filter=unmoved, update_mode=mode))
        await upsert(self._client, collection, writes)

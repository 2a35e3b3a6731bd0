"""Read the entire active collection on a Qdrant server for an audit, regardless of its model."""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence
from typing import cast

from qdrant_client import AsyncQdrantClient

from mnemolog.domain.ports.audit import StoredPoint
from mnemolog.domain.ports.storage import PointKind, Scope
from mnemolog.projections.qdrant_index.checkpoints import read_copies
from mnemolog.projections.qdrant_index.client import GONE, Collection, collections, translate_errors
from mnemolog.projections.vectors.points import OWNER, PARTITION, TENANT, VERSION, make_checkpoint_id, owner

_PAGE_POINTS = 500


class QdrantDump:
    """Reads the points that `QdrantVectors` writes. All methods raise Unavailable if the server does not answer."""

    def __init__(self, client: AsyncQdrantClient, app: str, *, beside: bool = False) -> None:
        """`close` also closes the client. `app` is the deployment's name.

        With `beside`, points of collections left by migrations are included.
        """
        self._client = client
        self._app = app
        self._name = Collection(app, "", 0).alias
        self._beside = beside

    async def checkpoint(self, partition: int) -> int | None:
        """Return the next fact offset to index."""
        stored, _ = await read_copies(self._client, self._name, make_checkpoint_id(partition))
        return stored.offset if stored else None

    async def points(self) -> AsyncIterator[StoredPoint]:
        """Yield all stored vectors, skipping checkpoints, requests and tombstones."""
        for name in await self._list_collections():
            async for point in self._scroll_points(name):
                yield point

    async def _scroll_points(self, name: str) -> AsyncIterator[StoredPoint]:
        next_offset = None
        while True:
            with translate_errors():
                records, next_offset = await self._client.scroll(
                    name, limit=_PAGE_POINTS, offset=next_offset, with_payload=True, with_vectors=True
                )

            for record in records:
                payload = record.payload or {}
                if PARTITION in payload or GONE in payload:
                    continue
                vector = cast("list[float]", record.vector or [])
                tenant = str(payload.get(TENANT, ""))
                owner_digest = str(payload.get(OWNER, ""))
                yield StoredPoint(str(record.id), int(payload.get(VERSION, -1)), tenant, owner_digest, vector)

            if next_offset is None:
                return

    async def count_stored(self, identifiers: Sequence[str]) -> int:
        """Count the points with these ids."""
        return len(await self.find_stored(identifiers))

    async def find_stored(self, identifiers: Sequence[str]) -> list[str]:
        """Return the ids that have a point, repeated for each collection that contains them."""
        stored_ids: list[str] = []
        for name in await self._list_collections():
            for start in range(0, len(identifiers), _PAGE_POINTS):
                with translate_errors():
                    records = await self._client.retrieve(name, identifiers[start : start + _PAGE_POINTS], [GONE])
                stored_ids += [str(record.id) for record in records if GONE not in (record.payload or {})]
        return stored_ids

    async def _list_collections(self) -> Sequence[str]:
        return (
            [collection.name for collection in await collections(self._client, self._app)]
            if self._beside
            else [self._name]
        )

    def owner(self, scope: Scope, kind: PointKind = "memory") -> str:
        """Return the digest that identifies a scope in this index."""
        return owner(scope, kind)

    async def close(self) -> None:
        """Close the client."""
        await self._client.close()

"""A queue that gateways use to ask workers to embed messages. Each request is a point in the model's collection.

A request contains a tenant and a message id, but no user. It has no owner, so searches never find it. The partition's
worker deletes it, and the next search resends any lost request.
"""

from __future__ import annotations

import uuid
from collections.abc import Sequence

from qdrant_client import AsyncQdrantClient, models

from mnemolog.projections.qdrant_index.client import REQUEST, Collection, translate_errors
from mnemolog.projections.vectors.message_indexer import EmbeddingRequest

_NAMESPACE = uuid.UUID("0b6f1f5e-6a53-5c0e-9d41-726571756573")
_PAGE_REQUESTS = 256


class RequestQueue:
    """The requests in one collection. All methods raise Unavailable."""

    def __init__(self, client: AsyncQdrantClient, collection: Collection) -> None:
        self._client = client
        self._collection = collection

    async def send(self, request: EmbeddingRequest) -> None:
        """Add a request, without waiting until it is applied. A duplicate replaces the earlier request."""
        # The `partition` field tells audits that this point is not a real vector.
        fields = {REQUEST: request.partition, **request._asdict()}
        point = models.PointStruct(id=_make_id(request), vector=[0.0] * self._collection.dimension, payload=fields)
        with translate_errors():
            await self._client.upsert(self._collection.name, [point], wait=False)

    async def read(self, partitions: Sequence[int]) -> list[EmbeddingRequest]:
        """Return a batch of requests for these partitions."""
        partition_filter = models.Filter(
            must=[models.FieldCondition(key=REQUEST, match=models.MatchAny(any=list(partitions)))]
        )
        with translate_errors():
            records, _ = await self._client.scroll(
                self._collection.name,
                partition_filter,
                limit=_PAGE_REQUESTS,
                with_payload=list(EmbeddingRequest._fields),
            )
        return [EmbeddingRequest(**record.payload) for record in records if record.payload]

    async def delete(self, requests: Sequence[EmbeddingRequest]) -> None:
        """Delete requests."""
        points = models.PointIdsList(points=[_make_id(request) for request in requests])
        with translate_errors():
            await self._client.delete(self._collection.name, points, wait=True)


def _make_id(request: EmbeddingRequest) -> str:
    return str(uuid.uuid5(_NAMESPACE, request.oldest_id))

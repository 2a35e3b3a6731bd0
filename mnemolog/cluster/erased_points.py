"""Count the erased vectors that are still on a Qdrant server because the workers are behind."""

from __future__ import annotations

import logging
from typing import Self

from mnemolog.cluster.clients import app_name, cluster
from mnemolog.cluster.qdrant import create_qdrant_client
from mnemolog.domain.aggregates.memory import MemoryDeleted, MemoryErased
from mnemolog.domain.aggregates.message import MessageErased
from mnemolog.domain.values.errors import Unavailable
from mnemolog.domain.values.times import from_text
from mnemolog.projections.qdrant_index.client import CollectionMissing
from mnemolog.projections.qdrant_index.dump import QdrantDump
from mnemolog.projections.vectors.memory_changes import changes
from mnemolog.server.retention.unpurged import VECTORS, NotPurged
from mnemolog.settings.settings import Settings
from mnemolog.workers.log.kafka.log import KafkaLog

_log = logging.getLogger(__name__)
_REMOVALS = frozenset(kind.TYPE for kind in (MemoryDeleted, MemoryErased, MessageErased))
_PAGE_FACTS = 1_000
_PAGES_AT_ONCE = 20
"""The maximum number of pages that one check reads per partition. The next check resumes from there."""
_QDRANT_SECONDS = 5


class ErasedPoints:
    """Counts erased points still in Qdrant, by looking for removals in the facts after the index's checkpoints."""

    def __init__(self, log: KafkaLog, index: QdrantDump, partitions: int) -> None:
        self._log = log
        self._index = index
        self._offsets = [0] * partitions  # by partition, the next fact to read
        self._erased_at: dict[str, int] = {}  # erasure time (µs) of each point that may still be stored

    @classmethod
    def connect(cls, settings: Settings, role: str) -> Self:
        """Create a check with its own clients for the configured servers, without connecting yet."""
        index = QdrantDump(create_qdrant_client(settings, _QDRANT_SECONDS), app_name(settings))
        return cls(KafkaLog(cluster(settings, role)), index, settings.partitions)

    async def aclose(self) -> None:
        """Close the clients."""
        await self._index.close()
        await self._log.close()

    async def __call__(self) -> NotPurged:
        """Return how many points await removal and when the wait began. During an outage, return the last result."""
        try:
            for partition in range(len(self._offsets)):
                await self._read_removals(partition)
            stored_ids = await self._index.find_stored(list(self._erased_at))
            self._erased_at = {identifier: self._erased_at[identifier] for identifier in stored_ids}
        except CollectionMissing:
            self._erased_at.clear()
        except Unavailable as error:
            _log.warning("erased vectors cannot be counted; check Qdrant: %s", error)
        return NotPurged(VECTORS, len(self._erased_at), min(self._erased_at.values(), default=None))

    async def _read_removals(self, partition: int) -> None:
        offset = max(self._offsets[partition], await self._index.checkpoint(partition) or 0)
        end = await self._log.end(partition)
        for _ in range(_PAGES_AT_ONCE):
            records = await self._log.facts(partition, offset, _PAGE_FACTS) if offset < end else ()
            for record in records:
                if record.headers.get("ce_type") in _REMOVALS:
                    _, removed_ids = changes([record])
                    self._erased_at |= dict.fromkeys(removed_ids, from_text(record.headers["ce_time"]))
            offset = self._offsets[partition] = records[-1].offset + 1 if records else max(offset, end)

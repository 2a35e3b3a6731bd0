"""Run a `MessageFeed` for each partition of a `vectors` worker, so that all messages get their vectors."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from typing import cast

from mnemolog.cluster.clients import cluster
from mnemolog.domain.ports.storage import Log
from mnemolog.domain.values.records import FactRecord
from mnemolog.monitoring.partitions import PartitionHealth
from mnemolog.projections.qdrant_index.index import QdrantVectors
from mnemolog.projections.vectors.message_feed import BATCH_MESSAGES, BatchEmbedder, MessageFeed
from mnemolog.projections.vectors.message_indexer import MessageIndexer
from mnemolog.providers.embedding_model import LazyIndex
from mnemolog.settings.settings import Settings
from mnemolog.workers.log.kafka.log import KafkaLog

_RETRY_SECONDS = 0.5


@asynccontextmanager
async def open_log(settings: Settings) -> AsyncIterator[Log]:
    """Yield an independent log reader, which connects on its first read."""
    log = KafkaLog(cluster(settings, "vectors").for_followers())
    try:
        yield log
    finally:
        await log.close()


class MessageFeeds:
    """Runs a worker's message feeds. None are started if `MNEMOLOG_QDRANT_MESSAGES=searched`."""

    def __init__(self, settings: Settings, log: Log, index: LazyIndex, embedder: BatchEmbedder) -> None:
        self._settings = settings
        self._log = log
        self._index = index
        self._embedder = embedder
        self._feeds: dict[int, MessageFeed] = {}

    async def run(self, condition: PartitionHealth) -> None:
        """Embed a partition's messages until cancelled. `condition` reports its indexer's progress."""
        if not self._settings.embeds_all_messages():
            await asyncio.Future()  # Wait until cancelled: returning would end the partition's indexer, too.
        while not self._index.ready:  # noqa: ASYNC110 -- there is no event to wait for
            await asyncio.sleep(_RETRY_SECONDS)

        partition = condition.partition
        async with open_log(self._settings) as tail_log, open_log(self._settings) as backlog_log:
            feed = MessageFeed(
                partition, (tail_log, backlog_log), self._get_index(), self._embedder, lambda: condition.at
            )
            self._feeds[partition] = feed
            try:
                await feed.run()
            finally:
                del self._feeds[partition]

    def serve_searchers(self, indexer: MessageIndexer, partition: int, records: Sequence[FactRecord]) -> None:
        """Prioritise new messages from users who have searched. If the feed is behind, `indexer` embeds them."""
        feed = self._feeds.get(partition)
        if feed is None or feed.count_backlog() > BATCH_MESSAGES:
            indexer.follow(partition, records)
        elif indexer.find_followed(records):
            feed.hurry(records[-1].offset + 1)

    def is_keeping_up(self) -> bool:
        """Return whether the feeds are keeping up with new messages."""
        return bool(self._feeds) and self.count_backlog() <= BATCH_MESSAGES

    def count_backlog(self) -> int:
        """Return how many messages are waiting in this worker's partitions. Thread-safe."""
        return sum(feed.count_backlog() for feed in list(self._feeds.values()))

    def _get_index(self) -> QdrantVectors:
        return cast("QdrantVectors", self._index.require_index())

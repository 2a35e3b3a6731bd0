"""Find and delete the views that earlier releases left in Redis.

During an upgrade, old gateways still read these views and old projectors still update them. Once those projectors stop,
erasures no longer reach the views, so an operator or `AbandonedViews` must delete them.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Callable, Iterator, Mapping

from mnemolog.projections.redis_store.plan import LAST_UNMARKED_RELEASE, PartitionKeys
from mnemolog.projections.redis_store.transport import RedisTransport
from mnemolog.projections.redis_store.versions import DISCARDED, FIRST, live_key, remove, text_of
from mnemolog.projections.views import VERSION

_log = logging.getLogger(__name__)
ABANDONED_SECONDS = 600.0
_RELEASES = range(LAST_UNMARKED_RELEASE, VERSION)


class EarlierViews:
    """Finds and deletes the views of earlier releases."""

    def __init__(self, wire: RedisTransport, app: str, partitions: int) -> None:
        self._wire = wire
        self._app = app
        self._partitions = range(partitions)

    async def read_offsets(self, *partitions: int) -> dict[PartitionKeys, int]:
        """Return the fact offset that each old view has reached, for the given partitions or for all partitions."""
        offsets = {}
        for release in _RELEASES:
            (live,) = await self._wire.ask(("GET", live_key(self._app, release)))
            for version in _list_neighbours(int(live or FIRST)):
                for partition in partitions or self._partitions:
                    names = PartitionKeys(self._app, version, partition, release)
                    (checkpoint,) = await self._wire.ask(("GET", names.checkpoint))
                    if checkpoint is not None:
                        # A valid checkpoint starts with its offset. Treat anything else as infinitely far behind.
                        offset = checkpoint.partition(b" ")[0]
                        offsets[names] = int(offset) if offset.isdigit() else -1
        return offsets

    async def drop(self, names: PartitionKeys) -> None:
        """Delete the views of a partition. They are marked as discarded first, so reads fail from then on."""
        await self._wire.ask(("SET", names.checkpoint, text_of(DISCARDED)))
        async with self._wire.link(names.checkpoint) as link:
            await remove(link, names)


class AbandonedViews:
    """Deletes the views of earlier releases once they have stopped following the log for ten minutes."""

    def __init__(self, views: EarlierViews, partition: int, clock: Callable[[], float] = time.monotonic) -> None:
        self._views = views
        self._partition = partition
        self._clock = clock
        self._behind_since: Mapping[tuple[PartitionKeys, int], float] = {}
        """When each view was first seen lagging. The key includes the offset, so any progress restarts the wait."""

    async def drop_due(self, projected: int) -> bool:
        """Delete the views that have been stalled behind the offset `projected` for too long.

        Returns whether anything was deleted.
        """
        now = self._clock()
        offsets = await self._views.read_offsets(self._partition)
        behind = [(names, offset) for names, offset in offsets.items() if offset < projected]
        self._behind_since = {views: self._behind_since.get(views, now) for views in behind}
        due = [names for (names, _), since in self._behind_since.items() if now - since >= ABANDONED_SECONDS]
        for names in due:
            _log.info(
                "partition %d: the views of an earlier release are no longer updated; deleting them", self._partition
            )
            await self._views.drop(names)
        return bool(due)


def _list_neighbours(live: int) -> Iterator[str]:
    """Yield the live version, and those that an interrupted rebuild may have left."""
    return map(str, range(max(live - 1, int(FIRST)), live + 2))

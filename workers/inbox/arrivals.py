"""Read how far the inbox has reached each partition of the log, once for all routers of a process."""

from __future__ import annotations

import asyncio
import math
import time
from collections.abc import Sequence

from mnemolog.domain.inbox_positions import InboxPositions
from mnemolog.domain.ports.storage import Log
from mnemolog.domain.values.errors import Corrupt
from mnemolog.workers.sequencer.replay import read_inbox_positions


class Arrivals:
    """The inbox's positions in the last record of each partition. Use it in one event loop."""

    def __init__(self, log: Log, partitions: int) -> None:
        """Store the log and its partition count, without reading."""
        self._log = log
        self._partitions = partitions
        self._lock = asyncio.Lock()
        self._positions: Sequence[InboxPositions] = ()
        self._read_at = -math.inf

    async def read(self, since: float) -> Sequence[InboxPositions]:
        """Return the positions by partition, from a read that began after `since` (monotonic). Raises Unavailable."""
        async with self._lock:
            if self._read_at <= since:
                started_at = time.monotonic()
                self._positions = [await self._read_partition(partition) for partition in range(self._partitions)]
                self._read_at = started_at
            return self._positions

    async def _read_partition(self, partition: int) -> InboxPositions:
        try:
            return InboxPositions(await read_inbox_positions(self._log, partition))
        except Corrupt:  # A damaged fact stops its own partition, and must not stop the inbox.
            return InboxPositions()

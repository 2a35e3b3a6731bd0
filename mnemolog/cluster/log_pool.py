"""Reuse Kafka connections between requests, because connecting costs more than reading a page.

1. A log is lent to one request at a time, so requests never move each other's readers.
2. A borrowed log keeps no records or end offsets from earlier requests, so it notices lost records and replaced brokers
   just as a new connection would.
3. A log is only reused if its request has succeeded. After an error or a cancellation, the next request connects again.
4. The most recently used log is lent first. Any extra logs from a burst of requests therefore stay idle, and are
   eventually closed.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from mnemolog.workers.log.kafka.cluster import Cluster
from mnemolog.workers.log.kafka.log import KafkaLog

_IDLE_SECONDS = 30.0
"""An unused log is closed after this time."""


class LogPool:
    """Lends logs for reading. All calls must run on one event loop."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._idle: dict[KafkaLog, asyncio.TimerHandle] = {}
        """The idle logs, in the order they were returned to the pool. Each maps to the timer that will close it."""
        self._closing: set[asyncio.Task[None]] = set()
        self._is_closed = False

    @asynccontextmanager
    async def borrow(self) -> AsyncIterator[KafkaLog]:
        """Provide a log for one request. A new log connects on its first read."""
        if self._idle:
            log, timer = self._idle.popitem()
            timer.cancel()
        else:
            log = KafkaLog(self._cluster)

        is_reusable = False
        try:
            yield log
            is_reusable = not self._is_closed
        finally:
            if is_reusable:
                log.reset_reads()
                self._idle[log] = asyncio.get_running_loop().call_later(_IDLE_SECONDS, self._discard, log)
            else:
                # Shield the close, because a request is cancelled when its client disconnects.
                await asyncio.shield(self._discard(log))

    async def aclose(self) -> None:
        """Close the unused logs. A borrowed log is closed when it is returned."""
        self._is_closed = True
        for log in list(self._idle):
            self._discard(log)
        await asyncio.gather(*self._closing)

    def _discard(self, log: KafkaLog) -> asyncio.Task[None]:
        if timer := self._idle.pop(log, None):
            timer.cancel()
        closing = asyncio.create_task(log.close(), name="mnemolog-close-log")
        self._closing.add(closing)
        closing.add_done_callback(self._closing.discard)
        return closing

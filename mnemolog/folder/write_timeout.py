"""A write timeout for folders, which is paused while the database is rewritten.

A rewrite blocks all writes for a time proportional to the file size. The log is still healthy, so writes should wait
instead of failing.
"""

from __future__ import annotations

import asyncio
import threading
import time
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager

_MIN_CHECK_SECONDS = 0.05
"""The minimum polling interval, which avoids busy-waiting if a write is paused just before its deadline."""


class WriteTimeout:
    """Limits how long callers wait for the log. The log thread calls `suspend`, and event loops call `enforce`."""

    def __init__(self, seconds: float) -> None:
        self._seconds = seconds
        self._lock = threading.Lock()
        self._suspended_at: float | None = None
        self._suspended_seconds = 0.0

    @contextmanager
    def suspend(self) -> Iterator[None]:
        """Pause the timeouts of all current and future writes during the block."""
        with self._lock:
            self._suspended_at = suspended_at = time.monotonic()
        try:
            yield
        finally:
            with self._lock:
                self._suspended_seconds += time.monotonic() - suspended_at
                self._suspended_at = None

    @asynccontextmanager
    async def enforce(self) -> AsyncIterator[None]:
        """Cancel the block and raise TimeoutError once it has waited too long, like `asyncio.timeout`."""
        loop = asyncio.get_running_loop()
        deadline = self._read_clock() + self._seconds
        timer: asyncio.TimerHandle

        def check_deadline() -> None:
            nonlocal timer
            remaining = deadline - self._read_clock()
            if remaining > 0:
                timer = loop.call_later(max(remaining, _MIN_CHECK_SECONDS), check_deadline)
            else:
                timeout.reschedule(loop.time())

        async with asyncio.timeout(None) as timeout:
            timer = loop.call_later(self._seconds, check_deadline)
            try:
                yield
            finally:
                timer.cancel()

    def _read_clock(self) -> float:
        """Return a monotonic time that does not advance during suspensions."""
        with self._lock:
            if self._suspended_at is None:
                return time.monotonic() - self._suspended_seconds
            return self._suspended_at - self._suspended_seconds

"""The timeout of a write in a folder. Its clock stands still while the database is rewritten.

A rewrite blocks all writes, for a time that grows with the file. The log is healthy meanwhile, so a write should wait
for it, and not fail.
"""

from __future__ import annotations

import asyncio
import threading
import time
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager

_MIN_CHECK_SECONDS = 0.05
"""Keeps a write whose time was almost up from polling the stopped clock without a delay."""


class WriteTimeout:
    """Limits how long callers wait for the log. The log's thread calls `suspend`, and any event loop `enforce`."""

    def __init__(self, seconds: float) -> None:
        self._seconds = seconds
        self._lock = threading.Lock()
        self._suspended_at: float | None = None
        self._suspended_seconds = 0.0

    @contextmanager
    def suspend(self) -> Iterator[None]:
        """Stop the clock of all present and future writes until the block ends."""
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

"""A number that one thread increases, and for which others can wait in their event loops."""

from __future__ import annotations

import asyncio
import threading


class Watermark:
    """A rising number. Waiting is woken by `advance`, without polling."""

    def __init__(self) -> None:
        """Start before 0."""
        self._at = -1
        self._lock = threading.Lock()
        self._waiters: list[tuple[int, asyncio.AbstractEventLoop, asyncio.Future[None]]] = []

    @property
    def at(self) -> int:
        """The current value."""
        return self._at

    def advance(self, to: int) -> None:
        """Report that everything before `to` is done. Thread-safe."""
        with self._lock:
            self._at = max(self._at, to)
            due = [w for w in self._waiters if w[0] <= self._at]
            self._waiters = [w for w in self._waiters if w[0] > self._at]
        for _, loop, future in due:
            try:
                loop.call_soon_threadsafe(_settle, future)
            except RuntimeError:  # the waiting loop has ended
                continue

    def forget(self) -> None:
        """Start again before 0, because the work was lost. Those who wait keep waiting."""
        with self._lock:
            self._at = -1

    async def wait_for(self, target: int, seconds: float) -> bool:
        """Wait until everything before `target` is done; return False after `seconds`."""
        loop = asyncio.get_running_loop()
        with self._lock:
            if self._at >= target:
                return True
            future = loop.create_future()
            self._waiters.append((target, loop, future))
        try:
            async with asyncio.timeout(seconds):
                await future
        except TimeoutError:
            return False
        finally:
            with self._lock:
                self._waiters = [w for w in self._waiters if w[2] is not future]
        return True


def _settle(future: asyncio.Future[None]) -> None:
    if not future.done():
        future.set_result(None)

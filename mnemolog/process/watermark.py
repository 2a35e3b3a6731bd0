"""A counter that one thread advances and other threads can await from their event loops."""

from __future__ import annotations

import asyncio
import threading


class Watermark:
    """An increasing value. `advance` wakes any waiters, so they don't need to poll."""

    def __init__(self) -> None:
        self._value = -1
        self._lock = threading.Lock()
        self._waiters: list[tuple[int, asyncio.AbstractEventLoop, asyncio.Future[None]]] = []

    @property
    def at(self) -> int:
        """The current value."""
        return self._value

    def advance(self, value: int) -> None:
        """Report that everything before `value` is done. Thread-safe."""
        with self._lock:
            self._value = max(self._value, value)
            due = [waiter for waiter in self._waiters if waiter[0] <= self._value]
            self._waiters = [waiter for waiter in self._waiters if waiter[0] > self._value]
        for _, loop, future in due:
            try:
                loop.call_soon_threadsafe(_wake_waiter, future)
            except RuntimeError:  # The waiter's event loop is closed.
                continue

    def forget(self) -> None:
        """Reset the value to -1, because the progress was lost. Waiters keep waiting."""
        with self._lock:
            self._value = -1

    async def wait_for(self, target: int, seconds: float) -> bool:
        """Wait until the value reaches `target`. Return False if that takes longer than `seconds`."""
        loop = asyncio.get_running_loop()
        with self._lock:
            if self._value >= target:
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
                self._waiters = [waiter for waiter in self._waiters if waiter[2] is not future]
        return True


def _wake_waiter(future: asyncio.Future[None]) -> None:
    if not future.done():
        future.set_result(None)

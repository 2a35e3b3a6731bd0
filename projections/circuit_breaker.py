"""A circuit breaker and a shared timeout, so that a hanging server costs at most one timeout.

1. After a timeout, a `CircuitBreaker` opens and rejects calls to that server at once. A background probe closes the
   breaker again, so no caller waits to find out whether the server is back.
2. A `WaitBudget` is one timeout for all calls of a request, because a slow server may answer each call just in time.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from time import monotonic

from mnemolog.domain.values.errors import Unavailable

_PROBE_SECONDS = 2.0
"""The timeout for a probe. Each retry reconnects, in case the address now points to a different server."""


class CircuitBreaker:
    """After a server times out, fails further calls immediately.

    Other errors do not open the breaker, since they do not keep callers waiting.
    """

    def __init__(self, probe: Callable[[], Awaitable[object]], timeout: float) -> None:
        """`probe` makes a cheap call that bypasses the open breaker. `timeout` is the timeout for ordinary calls."""
        self._probe = probe
        self._probe_seconds = min(_PROBE_SECONDS, timeout / 2)
        self._probing: asyncio.Task[None] | None = None
        self._reason = ""

    def check(self) -> None:
        """Raise Unavailable while the breaker is open."""
        if self._probing and not self._probing.done() and self._probing is not asyncio.current_task():
            raise Unavailable(self._reason)

    def open(self, reason: str) -> None:
        """Open the breaker. Calls fail with `reason` until the server responds to the probe, even if with an error."""
        if self._probing is None or self._probing.done():
            self._reason = reason
            self._probing = asyncio.create_task(self._probe_until_answered(), name="mnemolog-circuit-breaker")

    async def stop(self) -> None:
        """Cancel the probe."""
        if self._probing and self._probing.cancel():
            await asyncio.wait([self._probing])

    async def _probe_until_answered(self) -> None:
        _budget.set(None)  # Do not inherit the exhausted budget of the search that timed out.
        while True:
            with suppress(TimeoutError):
                async with asyncio.timeout(self._probe_seconds):
                    with suppress(Unavailable):
                        await self._probe()
                return


class WaitBudget:
    """Tracks how long a search has waited for its index. Overlapping calls are counted once."""

    def __init__(self) -> None:
        self._waited = 0.0
        self._counted_at = 0.0
        self._pending_calls = 0

    @contextmanager
    def spend(self, limit: float) -> Iterator[float]:
        """Charge the time spent in the block to this budget. Yields the number of seconds left of `limit`."""
        self._count(1)
        try:
            yield limit - self._waited
        finally:
            self._count(-1)

    def _count(self, calls: int) -> None:
        now = monotonic()
        if self._pending_calls:
            self._waited += now - self._counted_at
        self._counted_at = now
        self._pending_calls += calls


_budget: ContextVar[WaitBudget | None] = ContextVar("wait_budget", default=None)


@contextmanager
def share_wait_budget() -> Iterator[None]:
    """Share one budget between all calls in the block and the tasks they start. An outer budget is reused."""
    token = _budget.set(get_wait_budget())
    try:
        yield
    finally:
        _budget.reset(token)


def get_wait_budget() -> WaitBudget:
    """Return the current search's budget, or a new one outside a search."""
    return _budget.get() or WaitBudget()

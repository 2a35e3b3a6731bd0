"""Limit how long a gateway waits for Qdrant: a timeout per search, and a circuit breaker shared by all searches."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any

from mnemolog.domain.values.errors import Unavailable
from mnemolog.projections.circuit_breaker import CircuitBreaker, get_wait_budget

_NO_ANSWER = "Qdrant does not answer in time"


class QdrantGuard:
    """A qdrant-client middleware that applies the timeout and the circuit breaker to each request."""

    def __init__(self, probe: Callable[[], Awaitable[object]], seconds: float) -> None:
        """`seconds` is the timeout for all requests of a search. `probe` makes a cheap request with the same client."""
        self.seconds = seconds
        self._breaker = CircuitBreaker(probe, seconds)

    async def __call__(self, request: Any, call_next: Callable[[Any], Awaitable[Any]]) -> Any:
        """Send a request, and return the response. Raises Unavailable on a timeout or while the breaker is open."""
        self._breaker.check()
        with get_wait_budget().spend(self.seconds) as seconds_left:
            if seconds_left <= 0:
                raise Unavailable(_NO_ANSWER)
            try:
                async with asyncio.timeout(seconds_left):
                    return await call_next(request)
            except TimeoutError:
                # Don't open the breaker if earlier requests had already used half of the timeout.
                if seconds_left > self.seconds / 2:
                    self._breaker.open(_NO_ANSWER)
                raise Unavailable(_NO_ANSWER) from None

    async def stop(self) -> None:
        """Stop probing."""
        await self._breaker.stop()

"""A short-lived key through which extraction workers tell gateways that the language model is failing."""

from __future__ import annotations

from contextlib import suppress

from mnemolog.domain.values.errors import Unavailable
from mnemolog.projections.redis_store.transport import RedisTransport

RENEWAL_SECONDS = 2
_LIFETIME_SECONDS = 10


class LearningFlag:
    """The flag expires unless it is renewed, so a worker that has recovered or stopped need not remove it."""

    def __init__(self, wire: RedisTransport, app: str) -> None:
        """Create the flag for the deployment called `app`."""
        self._wire = wire
        self._key = f"{app}:learning-fault"

    async def renew(self, fault: str) -> None:
        """Store the reason for a failure in Redis, where it expires after a few seconds unless it is renewed."""
        with suppress(Unavailable):  # Gateways check Redis themselves.
            await self._wire.ask(("SET", self._key, fault, "EX", _LIFETIME_SECONDS))

    async def read(self) -> str:
        """Return the fault that a worker reports, or "" if there is none or Redis does not answer."""
        try:
            (fault,) = await self._wire.ask(("GET", self._key))
        except Unavailable:
            return ""
        return str(fault.decode()) if fault else ""

    async def aclose(self) -> None:
        """Close the connection."""
        await self._wire.close()

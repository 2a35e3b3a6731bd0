"""Send operators' commands on the distributed runtime, as a gateway does."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import Self

from mnemolog.domain.codec import Envelope
from mnemolog.domain.values.outcomes import Accepted, Outcome
from mnemolog.domain.values.schema import Command
from mnemolog.projections.people import StorePeople
from mnemolog.projections.queries import StoreQueries
from mnemolog.projections.retention_index import StoreDue
from mnemolog.runtime.distributed.clients import cluster
from mnemolog.runtime.distributed.connection import Connections
from mnemolog.runtime.operator import envelope_of, require_accepted
from mnemolog.runtime.settings.settings import Settings
from mnemolog.workers.usage.kafka import KafkaUsage


class RemoteOperator:
    """The port `Operator` on Kafka and Redis."""

    def __init__(self, settings: Settings) -> None:
        """Does not connect yet."""
        self._settings = settings

    async def __aenter__(self) -> Self:
        """Connect, and wait until reads include everything in the log. Raises Unavailable."""
        self._held = await Connections(self._settings).__aenter__()
        try:
            await self._held.caught_up(self._settings.write_wait)
        except BaseException:
            await self._held.close()
            raise
        self.store = self._held.store
        self.usage = KafkaUsage(cluster(self._settings))
        return self

    async def __aexit__(self, *_: object) -> None:
        """Close every client."""
        await self.usage.close()
        await self._held.close()

    @property
    def queries(self) -> StoreQueries:
        """The views in Redis."""
        return self._held.queries

    @property
    def people(self) -> StorePeople:
        """What the views contain about people."""
        return StorePeople(self._held.store, self._held.partitions)

    @property
    def due(self) -> StoreDue:
        """What is due for deletion, and what waits for erasure."""
        return StoreDue(self._held.store, self._held.partitions)

    async def propose(self, envelopes: Sequence[Envelope]) -> Sequence[Outcome]:
        """Send commands and return their outcomes in order, once reads show them. Raises Unavailable."""
        return await asyncio.gather(*map(self._held.commands.submit, envelopes))

    async def submit(self, tenant: str, command: Command) -> Accepted:
        """Send a tenant's command and return its acceptance once reads show it. Raises CommandRejected, Unavailable."""
        return require_accepted(await self._held.commands.submit(envelope_of(tenant, command)))

"""A retention worker with a real sequencer and projector, for tests of sweeps and timers."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from dataclasses import replace
from typing import Any
from unittest.mock import AsyncMock, Mock

from mnemolog.domain.codec import Envelope, decode_outcome, encode_command
from mnemolog.domain.ports.queries import Filter
from mnemolog.domain.ports.usage import UsageRecord, UsageScope
from mnemolog.domain.routing import slot_of_command
from mnemolog.domain.values.errors import Unavailable
from mnemolog.domain.values.ids import make_id
from mnemolog.domain.values.outcomes import Accepted, Outcome
from mnemolog.domain.values.rules import Rules
from mnemolog.domain.values.schema import Command
from mnemolog.domain.values.times import to_text
from mnemolog.projections.projector import Projector
from mnemolog.projections.queries import StoreQueries
from mnemolog.projections.retention_index import StoreRetentionIndex
from mnemolog.server.operator import operator_context
from mnemolog.service.erasure.retention_models import SweepRequest
from mnemolog.service.services import Services
from mnemolog.workers.retention.eraser import proposals
from mnemolog.workers.retention.sweeper import Retention, RetentionReport
from mnemolog.workers.sequencer.loop import SequencerLoop
from tests.support.doubles.log import MemoryLog
from tests.support.doubles.snapshot import MemorySnapshot
from tests.support.doubles.store import MemoryStore
from tests.support.doubles.usage import MemoryUsage
from tests.support.erasure.services import make_services
from tests.support.given import NOON

TENANT = "acme"


class Deployment:
    """One partition with a fake clock. Commands are sequenced and projected on demand."""

    def __init__(self, rules: Rules | None = None) -> None:
        self.rules = rules or Rules()
        self.now = NOON
        self.log = MemoryLog(lambda: self.now, partitions=1)
        self.store = MemoryStore()
        self.usage = MemoryUsage()
        self.queries = StoreQueries(self.store)
        self.sent: list[Envelope] = []
        self.dies_after = 10**9
        snapshot = MemorySnapshot(bytes(32))
        self._sequencing = SequencerLoop(self.log, lambda: snapshot, self.rules)
        self._projector = Projector(self.log, self.store)
        self._outcomes: dict[str, Outcome] = {}
        asyncio.run(self._sequencing.start())
        self.retention = self.worker()

    def worker(self) -> Retention:
        return Retention(StoreRetentionIndex(self.store), self.propose, self.rules, bytes, usage=self.usage, rate=1e9)

    def preview(self, as_of: int, tenant: str | None = None) -> dict[tuple[str, str], int]:
        """Return the counts from a dry run."""
        ports = make_services(self.propose, self.log, self.store, 1, usage=self.usage).ports
        no_timers = Mock(count_timers=AsyncMock(return_value=({}, {})))
        services = Services(replace(ports, due=StoreRetentionIndex(self.store), sweeps=no_timers))
        request = SweepRequest(as_of=to_text(as_of), tenant=tenant, dry_run=True)
        sweep = asyncio.run(services.retention.sweep(operator_context(""), request))
        return {(row.tenant, row.category): row.count for row in sweep.records}

    def read(self, at: int, tenant: str = TENANT) -> None:
        key = make_id(at, 0, tenant.ljust(32).encode(), 0)
        record = UsageRecord(key, tenant, "client/a", "read", UsageScope(), at, at, 1, 1)
        asyncio.run(self.usage.write([record]))

    async def propose(self, envelopes: Sequence[Envelope]) -> Sequence[Outcome]:
        """Decide and project commands. Raises Unavailable once more than `dies_after` are sent."""
        self.dies_after -= len(envelopes)
        if self.dies_after < 0:
            self.dies_after = 10**9
            raise Unavailable("killed")  # noqa: EM101 -- never shown
        self.sent.extend(envelopes)
        outcomes = []
        for envelope in envelopes:
            await self.log.append(0, [encode_command(envelope)])
            transaction = await self._sequencing.step()
            assert transaction is not None
            outcomes += [decode_outcome(record) for record in transaction.outcomes]
        await self._project()
        return outcomes

    async def _project(self) -> None:
        while await self._projector.step():
            pass

    def send(self, command: Command, *, at: int | None = None, tenant: str = TENANT) -> str:
        """Send a user's command, assert that it is accepted, and return the subject of its first fact."""
        self.now = at if at is not None else self.now + 1_000
        identifier = f"said-{len(self.sent)}"
        slot = slot_of_command(tenant, identifier, command) or 0
        envelope = Envelope(identifier, tenant, "client/sb", slot, len(self.sent).to_bytes(32, "big"), command)
        (outcome,) = asyncio.run(self.propose([envelope]))
        assert isinstance(outcome.result, Accepted), outcome
        return outcome.result.facts[0].subject

    def sweep(self, at: int, worker: Retention | None = None, **fields: Any) -> dict[tuple[str, str], int]:
        """Run a sweep at the given time, and return the counts by tenant and category."""
        self.now = max(at, self.now)
        return asyncio.run((worker or self.retention).sweep(at, **fields)).done

    def tick(self, at: int) -> RetentionReport:
        """Process the timers and grace periods that are due at a timestamp."""
        self.now = max(at, self.now)
        return asyncio.run(self.retention.tick(at))

    def run_eraser(self) -> None:
        """Let the eraser finish."""

        async def finish() -> None:
            while proposed := proposals(self._sequencing.state, bytes):
                await self.log.append(0, proposed)
                while await self._sequencing.step() is not None:
                    pass
            await self._project()

        asyncio.run(finish())

    def memories(self, tenant: str = TENANT) -> list[str]:
        return [row["content"] for row in asyncio.run(self.queries.memories(tenant, Filter(), 0, None))]

    def messages(self) -> list[str]:
        return [row["content"] for row in asyncio.run(self.queries.messages(TENANT, Filter(), 0, None))]

"""The real retention worker in a simulation, where it can die between proposals or before their outcomes.

It reads views that may lag, be lost or be rolled back. The sequencers and projectors that handle its proposals can die
at transaction boundaries. In the end, a surviving worker must find nothing still due.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from typing import TYPE_CHECKING

from mnemolog.domain.aggregates import strategy
from mnemolog.domain.codec import Envelope, encode_command
from mnemolog.domain.ports.retention import CATEGORIES, cutoff_of
from mnemolog.domain.values.errors import Unavailable
from mnemolog.domain.values.ids import partition_of
from mnemolog.domain.values.outcomes import Outcome
from mnemolog.projections.retention_index import StoreRetentionIndex
from mnemolog.workers.retention.sweeper import Retention

if TYPE_CHECKING:
    from tests.support.simulation.world import World

_ROUNDS = 100


class Dead(Unavailable):
    """Raised when the worker dies or its proposals time out."""


class Keeper:
    """A succession of workers that share only the views and the log."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._immortal = False

    async def run(self) -> None:
        """Run a sweep, or check timers and grace periods, until finished or killed."""
        world = self._world
        worker = self._worker()
        with suppress(Unavailable):
            await (worker.sweep if world.dice.random() < 0.5 else worker.tick)(world.now)

    async def finish(self) -> None:
        """Run a worker that cannot die until nothing is due."""
        world = self._world
        self._immortal = True
        for _ in range(_ROUNDS):
            worker = Retention(
                StoreRetentionIndex(world.store, world.partitions), self._propose, world.rules, world.dice.randbytes
            )
            done = [await worker.sweep(world.now), await worker.tick(world.now)]
            for partition in range(world.partitions):
                await world.settle(partition)
            if not any(report.total for report in done):
                return
        message = "retention goes on for ever"
        raise AssertionError(message)

    async def left(self) -> list[str]:
        """Describe the data that is due for erasure but still stored."""
        world = self._world
        due = StoreRetentionIndex(world.store, world.partitions)
        found = []
        for policy in await due.policies():
            for category in CATEGORIES:
                cutoff = cutoff_of(policy, category, world.now)
                if cutoff is not None and (count := await due.count_older(policy.tenant, category, cutoff)):
                    found.append(f"{count} {category} of {policy.tenant}")
        for partition in range(world.partitions):
            for kind in (*strategy.KINDS, "expiry"):
                found += map(str, await due.timers(partition, kind, world.now, 0, 10))
            found += map(str, await due.list_hidden(partition, world.now - world.rules.grace * 1_000_000 - 1, 0, 10))
        return found

    def _worker(self) -> Retention:
        world = self._world
        return Retention(
            StoreRetentionIndex(world.store, world.partitions), self._propose, world.rules, world.dice.randbytes
        )

    async def _propose(self, envelopes: Sequence[Envelope]) -> Sequence[Outcome]:
        """Publish, decide and project proposals and return their outcomes, or die along the way."""
        world, dice = self._world, self._world.dice
        dies = not self._immortal and dice.random() < 0.5
        several = list(envelopes)[: dice.randint(0, len(envelopes)) if dies else None]
        for envelope in several:
            at = partition_of(envelope.slot, world.partitions)
            await world.publisher.append(at, [encode_command(envelope)])
        if dies and dice.random() < 0.5:
            raise Dead
        touched = sorted({partition_of(envelope.slot, world.partitions) for envelope in several})
        for partition in touched:
            await (world.settle if self._immortal else world.decide)(partition)
        if dies and dice.random() < 0.5:
            raise Dead
        for partition in touched:
            await world.project(partition)
        outcomes = world.outcomes_of([envelope.id for envelope in several])
        if dies or len(outcomes) < len(envelopes):
            raise Dead
        return outcomes

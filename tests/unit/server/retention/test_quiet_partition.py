"""A quiet partition gets its control record: Kafka's cleaner comes only where something is appended."""

from __future__ import annotations

import asyncio
from contextlib import suppress

import pytest

from mnemolog.cluster.sequencing import sequence
from mnemolog.domain.values.records import CONTROL_KEY
from mnemolog.domain.values.rules import Rules
from mnemolog.monitoring.partitions import PartitionHealth
from mnemolog.workers.sequencer.loop import SequencerLoop
from tests.support.doubles.log import MemoryLog
from tests.support.doubles.snapshot import MemorySnapshot
from tests.support.given import KEY, NOON

pytestmark = pytest.mark.unit


class Idle(MemoryLog):
    """A log without commands, which waits a little where there is nothing, as a remote one does."""

    async def commands(self, partition: int, start: int, limit: int) -> list:  # type: ignore[type-arg]
        """Wait for more, and return nothing."""
        await asyncio.sleep(0.001)
        return list(await super().commands(partition, start, limit))


@pytest.mark.parametrize("seconds", [0.0, 3_600.0])
def test_an_idle_partition_gets_a_control_record_at_the_set_interval(seconds: float) -> None:
    """As often as it is told, and not before."""
    log = Idle(lambda: NOON, partitions=1)
    snapshot = MemorySnapshot(KEY)

    async def settled() -> None:
        """Return at once: there is no group here."""

    async def marks() -> int:
        return sum(record.key == CONTROL_KEY for record in await log.facts(0, 0, 1_000))

    async def story() -> int:
        working = asyncio.create_task(
            sequence(
                log,
                lambda: SequencerLoop(log, lambda: snapshot, Rules()),
                PartitionHealth(0),
                settled,
                heartbeat_seconds=seconds,
            )
        )
        for _ in range(50):
            await asyncio.sleep(0.001)
            if await marks() > 1:
                break
        working.cancel()
        with suppress(asyncio.CancelledError):
            await working
        return await marks()

    found = asyncio.run(story())
    assert (found > 1) == (seconds == 0)

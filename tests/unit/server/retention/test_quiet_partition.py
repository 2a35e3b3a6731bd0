"""A quiet partition gets control records, because Kafka's cleaner runs only where records are appended."""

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
from tests.support.logs import read_facts

pytestmark = pytest.mark.unit


class Idle(MemoryLog):
    """An empty command log that waits briefly on each read, like a remote one."""

    async def commands(self, partition: int, start: int, limit: int) -> list:  # type: ignore[type-arg]
        await asyncio.sleep(0.001)
        return list(await super().commands(partition, start, limit))


@pytest.mark.parametrize("seconds", [0.0, 3_600.0])
def test_an_idle_partition_gets_a_control_record_at_the_set_interval(seconds: float) -> None:
    log = Idle(lambda: NOON, partitions=1)
    snapshot = MemorySnapshot(KEY)

    async def settled() -> None:
        """Return immediately, because there is no consumer group."""

    async def marks() -> int:
        return sum(record.key == CONTROL_KEY for record in await read_facts(log, 0))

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

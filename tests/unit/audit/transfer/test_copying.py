"""Moving a log to a different number of partitions preserves its facts, heads and state."""

from __future__ import annotations

import asyncio

import pytest

from mnemolog.audit.log_reader import Differences, pages
from mnemolog.audit.transfer import copying
from mnemolog.audit.transfer.copying import PartitionedLog, move
from mnemolog.audit.verification.chain_walk import ChainCheck
from mnemolog.domain.codec import encode_command
from mnemolog.domain.values.errors import Unavailable
from mnemolog.domain.values.ids import partition_of
from mnemolog.domain.values.records import CONTROL_KEY, Transaction
from mnemolog.domain.values.rules import Rules
from mnemolog.workers.sequencer.loop import SequencerLoop
from tests.support.doubles.log import MemoryLog
from tests.support.doubles.snapshot import MemorySnapshot
from tests.support.given import KEY, NOON
from tests.support.histories import Told
from tests.support.sample_commands import add_memory
from tests.support.system.sequencers import envelope

pytestmark = pytest.mark.unit


def fresh(partitions: int) -> MemoryLog:
    """Return an empty log with its own clock."""
    return MemoryLog(lambda: 2 * NOON, partitions=partitions)


async def facts(log: MemoryLog, partitions: int) -> dict[str, bytes]:
    found: dict[str, bytes | None] = {}
    for partition in range(partitions):
        async for page in pages(log, partition):
            found |= {record.key: record.value for record in page if record.key != CONTROL_KEY}
    return {key: value for key, value in found.items() if value is not None}


async def heads(log: MemoryLog, partitions: int) -> dict[int, tuple[int, bytes]]:
    """Verify the log, and return the head of every slot."""
    found, all_heads = Differences(), dict[int, tuple[int, bytes]]()
    for partition in range(partitions):
        walk = ChainCheck(partition, partitions, found)
        async for page in pages(log, partition):
            walk.take(page)
        walk.finish()
        all_heads |= walk.heads()
    assert not found.count, found.said
    return all_heads


@pytest.mark.parametrize(("seed", "partitions"), [(1, 8), (2, 2), (3, 1), (4, 64), (5, 4)])
def test_moving_a_log_preserves_its_facts_and_heads(seed: int, partitions: int) -> None:

    async def story() -> None:
        told = await Told(seed).more(60)
        before = await facts(told.log, told.partitions)
        new = fresh(partitions)
        assert await move(PartitionedLog(told.log, told.partitions), PartitionedLog(new, partitions)) == len(before)
        assert await facts(new, partitions) == before
        assert await heads(new, partitions) == await heads(told.log, told.partitions)
        back = fresh(told.partitions)
        await move(PartitionedLog(new, partitions), PartitionedLog(back, told.partitions))
        assert await facts(back, told.partitions) == before
        for log, many in ((new, partitions), (back, told.partitions)):
            said = envelope(add_memory("after the move"))
            partition = partition_of(said.slot, many)
            sequencing = SequencerLoop(log, lambda: MemorySnapshot(KEY), Rules(), partition, many)
            await sequencing.start()
            await log.append(partition, [encode_command(said)])
            transaction = await sequencing.step()
            assert transaction is not None
            assert len(transaction.facts) == 1
            assert len(await facts(log, many)) == len(before) + 1
            await heads(log, many)

    asyncio.run(story())


@pytest.mark.parametrize("nulls", [False, True])
def test_moving_a_compacted_log_copies_all_remaining_facts(nulls: bool) -> None:
    """Erased facts are not counted, whether or not their tombstones are still in the log."""

    async def story() -> None:
        told = await Told(6).more(60)
        for partition in range(told.partitions):
            told.log.compact(partition, nulls=nulls)
        before, new = await facts(told.log, told.partitions), fresh(8)
        assert await move(PartitionedLog(told.log, told.partitions), PartitionedLog(new, 8)) == len(before)
        assert await facts(new, 8) == before

    asyncio.run(story())


class Failing(MemoryLog):
    """A log whose commits start to fail after the first few."""

    left = 3

    async def commit(self, partition: int, transaction: Transaction) -> int:
        if self.left == 0:
            message = "the network is away"
            raise Unavailable(message)
        self.left -= 1
        return await super().commit(partition, transaction)


def test_an_interrupted_move_can_be_resumed(monkeypatch: pytest.MonkeyPatch) -> None:
    """Facts that were already copied are skipped. A target that contains other facts is refused."""
    monkeypatch.setattr(copying, "_BATCH_RECORDS", 5)

    async def story() -> None:
        told = await Told(7).more(60)
        new = Failing(lambda: 2 * NOON, partitions=8)
        attempts = 0
        while True:
            attempts += 1
            try:
                await move(PartitionedLog(told.log, told.partitions), PartitionedLog(new, 8))
            except Unavailable:
                new.left = 3
            else:
                break
        assert attempts > 3
        assert await facts(new, 8) == await facts(told.log, told.partitions)
        assert await heads(new, 8) == await heads(told.log, told.partitions)
        other = await Told(8).more(30)
        with pytest.raises(Unavailable, match="another prefix"):
            await move(PartitionedLog(other.log, other.partitions), PartitionedLog(new, 8))

    asyncio.run(story())


class Used(MemoryLog):
    """A target log that appends a command to the source log during each commit."""

    old: MemoryLog

    async def commit(self, partition: int, transaction: Transaction) -> int:
        said = envelope(add_memory("too late"))
        await self.old.append(partition_of(said.slot, 4), [encode_command(said)])
        return await super().commit(partition, transaction)


def test_a_log_with_unprocessed_commands_is_not_moved() -> None:

    async def story() -> None:
        told = await Told(9).more(20)
        new = Used(lambda: 2 * NOON, partitions=8)
        new.old = told.log
        with pytest.raises(Unavailable, match="unprocessed commands"):
            await move(PartitionedLog(told.log, told.partitions), PartitionedLog(new, 8))
        with pytest.raises(Unavailable, match="unprocessed commands"):
            await move(PartitionedLog(told.log, told.partitions), PartitionedLog(fresh(8), 8))

    asyncio.run(story())

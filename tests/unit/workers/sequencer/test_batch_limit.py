"""After aborted transactions, the sequencer uses smaller batches, and later grows them again."""

import asyncio
from contextlib import suppress

import pytest

from mnemolog.cluster import sequencing
from mnemolog.domain.codec import encode_command
from mnemolog.domain.values.errors import Fenced
from mnemolog.domain.values.rules import Rules
from mnemolog.monitoring.partitions import PartitionHealth
from mnemolog.workers.sequencer.batch_limit import BATCH, BatchLimit, BatchSize
from mnemolog.workers.sequencer.loop import SequencerLoop
from tests.support.doubles.log import MemoryLog
from tests.support.doubles.snapshot import MemorySnapshot
from tests.support.given import KEY, NOON
from tests.support.sample_commands import add_memory
from tests.support.system.sequencers import envelope, story
from tests.support.waiting import until_async

pytestmark = pytest.mark.unit


@story
async def test_the_batch_limit_survives_restarts_and_repeated_aborts_log_a_quota_hint(monkeypatch, caplog):
    sizes = []

    class AbortingTwice(MemoryLog):
        async def commit(self, partition, transaction):
            sizes.append(len(transaction.outcomes))
            if len(sizes) <= 2:
                raise Fenced
            return await super().commit(partition, transaction)

        async def commands(self, *arguments):
            await asyncio.sleep(0)
            return await super().commands(*arguments)

    def create_loop():
        return SequencerLoop(log, lambda: MemorySnapshot(KEY), Rules())

    monkeypatch.setattr(sequencing, "_FENCED_SECONDS", 0)
    log = AbortingTwice(lambda: NOON, partitions=1)
    await log.append(0, [encode_command(envelope(add_memory("text " * 4_000))) for _ in range(64)])
    task = asyncio.create_task(sequencing.sequence(log, create_loop, PartitionHealth(0), lambda: asyncio.sleep(0)))
    await until_async(lambda: sum(sizes[2:]) == 64)
    task.cancel()
    with suppress(asyncio.CancelledError):
        await task

    assert sizes[:5] == [64, 16, 4, 6, 8]
    first, second = [message for message in caplog.messages if "fenced" in message]
    assert "No action is needed" in first
    assert "quota" in second
    assert "No action is needed" not in second


def make_batch(commands, each=1_024):
    return BatchSize(commands, commands * each)


def test_slow_commits_shrink_the_limit_and_fast_commits_restore_it():
    limit = BatchLimit()
    limit.record_commit(make_batch(100, each=1 << 20), seconds=20)
    assert limit.commands == 50
    limit.record_commit(make_batch(2, each=1 << 20), seconds=20)
    assert limit.commands == 1

    limit.record_failure(make_batch(1))
    assert limit.commands == 1
    for _ in range(25):
        limit.record_commit(make_batch(1), seconds=0.01)
    assert limit.commands == BATCH
    assert limit.failures == 0


@pytest.mark.parametrize(
    "setbacks", [["slow"], ["failed"], ["failed", "slow", "failed", "failed", "slow"]], ids=" ".join
)
def test_a_brokers_restart_does_not_shrink_batches_to_one_command(setbacks):
    """Traffic is light, a restart delays a few commits, and every later commit takes three seconds at any size."""
    limit = BatchLimit()
    for setback in setbacks:
        if setback == "slow":
            limit.record_commit(make_batch(2), seconds=20)
        else:
            limit.record_failure(make_batch(2))

    backlog, seconds = 400, 0
    while backlog > 0:
        backlog -= limit.commands
        seconds += 3
        limit.record_commit(make_batch(limit.commands), seconds=3)
    assert seconds <= 15


@pytest.mark.parametrize("bytes_per_second", [100, 1_000, 10_000, 100_000])
def test_a_low_quota_slows_a_sequencer_down_but_does_not_stop_it(bytes_per_second):
    """The broker aborts a transaction after 30 seconds."""
    limit, seconds, committed = BatchLimit(), 0, 0
    while seconds < 3_600:
        batch = make_batch(limit.commands)
        needed = batch.size / bytes_per_second
        seconds += min(needed, 30)
        if needed > 30:
            limit.record_failure(batch)
        else:
            limit.record_commit(batch, needed)
            committed += batch.size
    assert committed > 0.9 * bytes_per_second * seconds


def test_full_batches_that_stay_slow_go_below_the_floor():
    """Small commands can produce large facts, and a quota throttles the facts."""
    limit = BatchLimit()
    for _ in range(20):
        seconds = limit.commands / 12
        limit.record_commit(make_batch(limit.commands, each=200), seconds)
    assert 5 <= seconds <= 15

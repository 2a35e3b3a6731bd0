"""After aborted transactions, the sequencer uses smaller batches, and later grows them again."""

import asyncio
from contextlib import suppress

import pytest

from mnemolog.cluster import sequencing
from mnemolog.domain.codec import encode_command
from mnemolog.domain.values.errors import Fenced
from mnemolog.domain.values.rules import Rules
from mnemolog.monitoring.partitions import PartitionHealth
from mnemolog.workers.sequencer.batch_limit import BATCH, BatchLimit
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
    await log.append(0, [encode_command(envelope(add_memory("text"))) for _ in range(64)])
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


def test_slow_commits_shrink_the_limit_and_fast_commits_restore_it():
    limit = BatchLimit()
    limit.record_commit(100, seconds=20)
    assert limit.commands == 50
    limit.record_commit(2, seconds=20)
    assert limit.commands == 1

    limit.record_failure(1)
    assert limit.commands == 1
    for _ in range(25):
        limit.record_commit(1, seconds=0.01)
    assert limit.commands == BATCH
    assert limit.failures == 0

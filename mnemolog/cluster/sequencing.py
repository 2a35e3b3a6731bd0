"""The role `sequencer`: decide the commands of a partition for as long as it is assigned to this process.

1. As a standby, it replays the partition's facts while the owner goes on deciding.
2. If Kafka or the snapshot is unavailable, it waits, then starts again from the fence.
3. After being fenced, it waits until the group has said who owns the partition.
"""

from __future__ import annotations

import asyncio
import logging
import secrets
import sqlite3
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import ExitStack, asynccontextmanager, closing
from functools import cache, partial

from mnemolog.cluster.role import MonitoredWork, WorkerRole
from mnemolog.domain.codec import Encode, encode_command
from mnemolog.domain.ports.storage import Log
from mnemolog.domain.values.errors import Fenced, Unavailable
from mnemolog.domain.values.topics import COMMANDS
from mnemolog.monitoring.instrumentation import Instrumentation
from mnemolog.monitoring.partitions import PartitionHealth
from mnemolog.server.command_signing import Signatory
from mnemolog.settings.settings import Settings
from mnemolog.workers.hosting.assignment import Assignment, Handover
from mnemolog.workers.hosting.membership import HEARTBEAT_SECONDS
from mnemolog.workers.retention.eraser import proposals
from mnemolog.workers.sequencer.loop import SequencerLoop
from mnemolog.workers.sequencer.snapshot_file import SnapshotFolder
from mnemolog.workers.sequencer.snapshot_sqlite import SqliteSnapshot

_log = logging.getLogger("mnemolog.runtime.distributed.sequencing")
_RETRY_SECONDS = 0.5
_CAUGHT_UP_RECORDS = 5_000
"""A standby is ready once a round of catching up has found at most so many records."""
_STANDBY_PAUSE_SECONDS = 0.1
_TIDY_SECONDS = 600.0
_FENCED_SECONDS = 2 * HEARTBEAT_SECONDS
"""Seconds to wait after being fenced: by then a heartbeat has told of any rebalance.

If another process owns the partition, this work is then cancelled. If not, nobody else would do it.
"""
_SAVE_SECONDS = 5.0
_ERASE_SECONDS = 0.05
"""Seconds between two rounds of an erasure, so that it does not disturb users."""
_ERASE_AGAIN_SECONDS = 5.0
_MARK_SECONDS = 3_600.0
"""A quiet partition of the fact topic is not compacted, so a control record is written after this time."""
_SETTLE_SECONDS = 60.0
"""Seconds after which a quiet partition is checked once for the end of a publisher's transaction."""


def create_role(settings: Settings, watch: Instrumentation) -> WorkerRole:
    """Return the role, which does not connect yet."""
    snapshots = SnapshotFolder(settings.data / "snapshots", settings.topic_prefix)
    handover = Handover(snapshots.list_sizes, settings.handover_seconds)
    return WorkerRole(settings, "sequencer", COMMANDS, partial(_open_work, watch, snapshots), handover=handover)


async def _stand_by(sequencing: SequencerLoop, condition: PartitionHealth, assignment: Assignment) -> None:
    """Follow the facts of a partition until the group makes this process its owner."""
    partition = condition.partition
    while assignment.is_standby(partition):
        try:
            condition.report_blocked("catches up, while another sequencer still decides")
            if await sequencing.catch_up() <= _CAUGHT_UP_RECORDS:
                assignment.report_caught_up(partition)
                await asyncio.sleep(_STANDBY_PAUSE_SECONDS)
        except Unavailable as error:
            condition.report_blocked(str(error))
            _log.warning("partition %d: %s", partition, error)
            await asyncio.sleep(_RETRY_SECONDS)


async def sequence(
    log: Log,
    create: Callable[[], SequencerLoop],
    condition: PartitionHealth,
    settled: Callable[[], Awaitable[None]],
    mark_seconds: float = _MARK_SECONDS,
    encode: Encode = encode_command,
) -> None:
    """Sequence a partition until cancelled. `encode` encodes the eraser's commands.

    `create` returns a new sequencing. `settled` returns when no rebalance is under way, because a partition that is
    being moved to another process must not be taken back.
    """
    partition = condition.partition
    while True:
        sequencing = create()
        try:
            condition.report_blocked("the partition is taken over, and its facts are replayed")
            replayed_count = await sequencing.start()
            _log.info("partition %d: replayed %d facts after the snapshot", partition, replayed_count)
            await _decide(log, sequencing, condition, mark_seconds, encode)
        except Fenced:
            condition.report_blocked(
                "another sequencer has taken the partition, or the broker has aborted our transaction"
            )
            _log.warning("partition %d: fenced; %s", partition, condition.trouble)
            await asyncio.sleep(_FENCED_SECONDS)
        except Unavailable as error:
            condition.report_blocked(str(error))
            _log.warning("partition %d: %s", partition, error)
            await asyncio.sleep(_RETRY_SECONDS)
        finally:
            sequencing.save()
        await settled()


async def _decide(
    log: Log,
    sequencing: SequencerLoop,
    condition: PartitionHealth,
    mark_seconds: float,
    encode: Encode,
    settle_seconds: float = _SETTLE_SECONDS,
) -> None:
    saved_at = written_at = time.monotonic()
    settled = False
    decided = asyncio.Event()
    eraser = asyncio.create_task(_erase(log, sequencing, condition, encode, decided), name="mnemolog-eraser")
    try:
        while not eraser.done():
            transaction = await sequencing.step()
            now = time.monotonic()
            condition.report_progress(sequencing.state.position.offset)
            if now - saved_at > _SAVE_SECONDS:
                sequencing.save()
                saved_at = now
            if transaction is not None:
                written_at = now
                settled = False
                decided.set()
                continue  # `step` waits at the end of the log, so this loop does not spin
            condition.report_caught_up()
            if now - written_at > mark_seconds:
                await sequencing.mark()
                written_at = now
            elif not settled and now - written_at > settle_seconds:
                await sequencing.settle()
                settled = True
        await eraser  # raises its error
    finally:
        eraser.cancel()


async def _erase(
    log: Log, sequencing: SequencerLoop, condition: PartitionHealth, encode: Encode, decided: asyncio.Event
) -> None:
    """Propose the next steps of erasures, after the earlier ones are decided. `decided` is set when commands were.

    This does not wait until the partition is idle: a busy one never is, but must erase data, too.
    """
    proposed_offset = -1
    decided.set()  # an earlier process may have left some
    while True:
        await decided.wait()
        decided.clear()
        await asyncio.sleep(_ERASE_SECONDS)
        if not sequencing.settled:
            decided.set()  # look again after this transaction, which may be only a mark
            continue
        # Until the last proposal is decided, the state would yield the same steps again.
        if sequencing.state.position.offset <= proposed_offset:
            continue
        condition.erasing = len(sequencing.state.erasing)
        if records := proposals(sequencing.state, secrets.token_bytes, encode):
            try:
                proposed_offset = (await log.append(condition.partition, records))[-1]
            except Unavailable as error:  # commands are still decided; if the right to write is missing, this may last
                _log.warning("partition %d: erasing is delayed: %s", condition.partition, error)
                await asyncio.sleep(_ERASE_AGAIN_SECONDS)
                decided.set()


@asynccontextmanager
async def _open_work(
    watch: Instrumentation, snapshots: SnapshotFolder, settings: Settings, log: Log, assignment: Assignment
) -> AsyncIterator[MonitoredWork]:
    """Provide the work of sequencing. Each partition has its own snapshot file; if that is unavailable, work waits."""
    signatory = Signatory(settings)

    async def work(condition: PartitionHealth) -> None:
        with ExitStack() as stack:

            @cache
            def database() -> sqlite3.Connection:
                return stack.enter_context(closing(snapshots.open(condition.partition)))

            create = partial(_create_sequencing, settings, log, database, condition, watch)
            await _stand_by(create(), condition, assignment)
            await sequence(log, create, condition, assignment.settled, encode=signatory.encode)

    async def tidy() -> None:
        while True:
            await asyncio.sleep(_TIDY_SECONDS)
            snapshots.remove_unused(assignment.partitions)

    tidying = asyncio.create_task(tidy(), name="mnemolog-snapshots")
    try:
        yield work
    finally:
        tidying.cancel()


def _create_sequencing(
    settings: Settings,
    log: Log,
    database: Callable[[], sqlite3.Connection],
    condition: PartitionHealth,
    watch: Instrumentation,
) -> SequencerLoop:
    rules = settings.rules()
    warn_unsaved = partial(_log.warning, "the state of partition %d will be saved later: %s", condition.partition)
    return SequencerLoop(
        log,
        lambda: SqliteSnapshot(database(), rules, warn_unsaved),
        rules,
        condition.partition,
        settings.partitions,
        committed=partial(watch.record_commit, condition),
        replayed=partial(watch.record_replay, condition),
        accept_loss=settings.accept_lost_commands,
    )

"""`mnemolog worker ROLE`: a process of the distributed runtime, hosted by Faust.

Each role has its own connection to the log, because readers keep a place in each partition.

`sequence` and `project` work on one partition as long as it is assigned to this process:

1. If Kafka or a store is unavailable, they wait, then start again from the fence or the checkpoint.
2. After being fenced, they wait until the group has decided who owns the partition.
3. If data contradicts itself, the process ends.
4. They report their state to the partition's `PartitionHealth`.
"""

from __future__ import annotations

import asyncio
import logging
import secrets
import sqlite3
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import AbstractAsyncContextManager, ExitStack, asynccontextmanager, closing, nullcontext
from functools import cache, partial
from pathlib import Path

from mnemolog.domain.codec import Encode, encode_command
from mnemolog.domain.ports.storage import Log, Store
from mnemolog.domain.values.errors import Fenced, Unavailable
from mnemolog.domain.values.topics import COMMANDS, DEAD_LETTERS, FACTS, OUTCOMES
from mnemolog.projections.projector import Projector
from mnemolog.runtime.command_signing import Signatory
from mnemolog.runtime.data_folder import Folder, SequencingLock
from mnemolog.runtime.distributed.clients import cluster, redis_files, store
from mnemolog.runtime.distributed.retention import RetainingRole
from mnemolog.runtime.monitoring.instrumentation import Watch
from mnemolog.runtime.monitoring.partitions import PartitionHealth
from mnemolog.runtime.monitoring.tracing import tracing
from mnemolog.runtime.monitoring.worker_page import Health
from mnemolog.runtime.settings.settings import BadConfiguration, Settings
from mnemolog.workers.hosting.assignment import Assignment
from mnemolog.workers.hosting.faust_host import Hosted, host
from mnemolog.workers.log.kafka import KafkaLog
from mnemolog.workers.retention.eraser import proposals
from mnemolog.workers.sequencer.loop import Sequencing
from mnemolog.workers.sequencer.snapshot_file import opened
from mnemolog.workers.sequencer.snapshot_sqlite import SqliteSnapshot

_log = logging.getLogger(__name__)
_RETRY = 0.5
_FENCED = 12.0
"""Seconds to wait after being fenced: twice the group's session.

If another process owns the partition, this work is cancelled by then. If not, nobody else would do it.
"""
_SAVE_SECONDS = 5.0
_ERASE_SECONDS = 0.05
"""Seconds between two rounds of an erasure, so that it does not disturb users."""
_ERASE_AGAIN = 5.0
_MARK_SECONDS = 3_600.0
"""A quiet partition of the fact topic is not compacted, so a control record is written after this time."""
_SETTLE_SECONDS = 60.0
"""Seconds after which a quiet partition is checked once for the end of a publisher's transaction."""
_NEEDED = {COMMANDS: frozenset({COMMANDS, FACTS, OUTCOMES, DEAD_LETTERS}), FACTS: frozenset({FACTS})}
"""The topics that a role needs, by the topic whose partitions it shares."""


async def sequence(
    log: Log,
    begun: Callable[[], Sequencing],
    condition: PartitionHealth,
    settled: Callable[[], Awaitable[None]],
    mark_seconds: float = _MARK_SECONDS,
    encode: Encode = encode_command,
) -> None:
    """Sequence a partition until cancelled. `encode` encodes the eraser's commands.

    `begun` returns a new sequencing. `settled` returns when no rebalance is under way, because a partition that is
    being moved to another process must not be taken back.
    """
    partition = condition.partition
    while True:
        sequencing = begun()
        try:
            condition.waits("the partition is taken over, and its facts are replayed")
            read = await sequencing.start()
            _log.info("partition %d: replayed %d facts after the snapshot", partition, read)
            await _decide(log, sequencing, condition, mark_seconds, encode)
        except Fenced:
            condition.waits("another sequencer has taken the partition, or the broker has aborted our transaction")
            _log.warning("partition %d: fenced; %s", partition, condition.trouble)
            await asyncio.sleep(_FENCED)
        except Unavailable as error:
            condition.waits(str(error))
            _log.warning("partition %d: %s", partition, error)
            await asyncio.sleep(_RETRY)
        finally:
            sequencing.save()
        await settled()


async def _decide(
    log: Log,
    sequencing: Sequencing,
    condition: PartitionHealth,
    mark_seconds: float,
    encode: Encode,
    settle_seconds: float = _SETTLE_SECONDS,
) -> None:
    saved = written = time.monotonic()
    settled = False
    decided = asyncio.Event()
    eraser = asyncio.create_task(_erase(log, sequencing, condition, encode, decided), name="mnemolog-eraser")
    try:
        while not eraser.done():
            transaction = await sequencing.step()
            now = time.monotonic()
            condition.works(sequencing.state.position.offset)
            if now - saved > _SAVE_SECONDS:
                sequencing.save()
                saved = now
            if transaction is not None:
                written, settled = now, False
                decided.set()
                continue  # `step` waits at the end of the log, so this loop does not spin
            condition.took()
            if now - written > mark_seconds:
                await sequencing.mark()
                written = now
            elif not settled and now - written > settle_seconds:
                await sequencing.settle()
                settled = True
        await eraser  # raises its error
    finally:
        eraser.cancel()


async def _erase(
    log: Log, sequencing: Sequencing, condition: PartitionHealth, encode: Encode, decided: asyncio.Event
) -> None:
    """Propose the next steps of erasures, after the earlier ones are decided. `decided` is set when commands were.

    This does not wait until the partition is idle: a busy one never is, but must erase data, too.
    """
    proposed = -1
    decided.set()  # an earlier process may have left some
    while True:
        await decided.wait()
        decided.clear()
        await asyncio.sleep(_ERASE_SECONDS)
        if not sequencing.settled:
            decided.set()  # look again after this transaction, which may be only a mark
            continue
        if sequencing.state.position.offset <= proposed:
            continue
        condition.erasing = len(sequencing.state.erasing)
        if records := proposals(sequencing.state, secrets.token_bytes, encode):
            try:
                proposed = (await log.append(condition.partition, records))[-1]
            except Unavailable as error:  # commands are still decided; if the right to write is missing, this may last
                _log.warning("partition %d: erasing is delayed: %s", condition.partition, error)
                await asyncio.sleep(_ERASE_AGAIN)
                decided.set()


async def project(log: Log, store: Store, condition: PartitionHealth, watch: Watch) -> None:
    """Project a partition until cancelled. `step` waits at the end of the log, so this loop does not spin."""
    applied = partial(watch.applied, "projector", condition)
    projector = Projector(log, store, condition.partition, applied=applied)
    while True:
        try:
            if not await projector.step():
                condition.took()
            condition.works(projector.checkpoint.offset)
        except Unavailable as error:
            condition.waits(str(error))
            _log.warning("partition %d: %s", condition.partition, error)
            await asyncio.sleep(_RETRY)


def run(settings: Settings, role: str) -> None:
    """Run one role, or all, until a signal or a failure. Never returns, but raises SystemExit."""
    watch = Watch(tracing(role))
    roles = {
        "sequencer": WorkerRole(settings, "sequencer", COMMANDS, partial(_sequencing, watch)),
        "projector": WorkerRole(settings, "projector", FACTS, partial(_projecting, watch)),
    }
    if settings.qdrant:
        from mnemolog.runtime.distributed.qdrant import group, indexing

        roles["vectors"] = WorkerRole(settings, "vectors", FACTS, partial(indexing, watch), group(settings))
    elif role == "vectors":
        message = "MNEMOLOG_QDRANT must name the Qdrant server that this worker fills, like http://127.0.0.1:6333"
        raise BadConfiguration(message)
    if role == "extraction" and not settings.extract_url:
        message = "MNEMOLOG_EXTRACT_URL must name the language model that this worker asks"
        raise BadConfiguration(message)
    if role in {"sequencer", "retention", "extraction", "all"}:
        Signatory(settings).ready()
    chosen = list(roles.values()) if role == "all" else [roles[role]] if role in roles else []
    hosted: list[Hosted] = [*chosen]
    if role in {"retention", "all"}:
        hosted.append(RetainingRole(settings, watch))
    if settings.extract_url and role in {"extraction", "all"}:
        from mnemolog.runtime.extraction.loop import ExtractingRole

        hosted.append(ExtractingRole(settings))
    if settings.health_port:
        hosted.append(Health(settings, chosen, watch.metrics))
    try:
        with _alone(settings) if role in {"sequencer", "all"} else nullcontext():
            host(f"mnemolog-{role}", hosted, _folder(settings.data / "faust"))
    finally:
        watch.tracing.close()


def _alone(settings: Settings) -> SequencingLock:
    """Return a lock on the snapshots: a second sequencer would overwrite them with older state."""
    return SequencingLock(Folder(settings.data), "sequencer", "snapshots.lock")


MonitoredWork = Callable[[PartitionHealth], Awaitable[None]]
"""Works on the partition of a `PartitionHealth`, and reports to it, until cancelled."""
OpenWork = Callable[[Settings, KafkaLog, Assignment], AbstractAsyncContextManager[MonitoredWork]]
"""Opens what a role needs besides the log, and provides its work on a partition."""


class WorkerRole:
    """A role of this process, with its own connection to the log. A host calls `run`, and `stop` to end it."""

    def __init__(self, settings: Settings, name: str, topic: str, opened: OpenWork, group: str = "") -> None:
        """`topic` is the one whose partitions are shared, `opened` provides the work on them.

        Processes with the same `group` share the partitions. Its default is the role's name.
        """
        self.name = name
        self._settings = settings
        self._topic = topic
        self._opened = opened
        where = cluster(settings).following()
        self._log = KafkaLog(where)
        self._assignment = Assignment(where, topic, group or name, self._work)
        self._doing: MonitoredWork | None = None
        self._conditions: dict[int, PartitionHealth] = {}

    async def run(self) -> None:
        """Join the group and work on the assigned partitions."""
        await self._log.start(_NEEDED[self._topic])
        try:
            async with self._opened(self._settings, self._log, self._assignment) as self._doing:
                await self._assignment.run()
        finally:
            await self._log.close()

    async def stop(self) -> None:
        """Release the partitions."""
        await self._assignment.stop()

    @property
    def joined(self) -> bool:
        """Whether the group has assigned partitions to this process."""
        return self._assignment.joined

    @property
    def waiting(self) -> str:
        """What it waits for while it has no partitions."""
        return self._assignment.waiting

    def conditions(self) -> Sequence[PartitionHealth]:
        """Return the state of each assigned partition."""
        return sorted(self._conditions.values(), key=lambda condition: condition.partition)

    async def lag(self, condition: PartitionHealth) -> int:
        """Return how many offsets the work on a partition is behind its topic. Raises Unavailable."""
        if self._topic == COMMANDS:
            _, end = await self._log.bounds(condition.partition)
        else:
            end = await self._log.end(condition.partition)
        return max(end - condition.at, 0)

    async def _work(self, partition: int) -> None:
        if self._doing is None:
            return
        condition = self._conditions[partition] = PartitionHealth(partition)
        try:
            await self._doing(condition)
        finally:
            del self._conditions[partition]
            await self._log.release(partition)


@asynccontextmanager
async def _sequencing(
    watch: Watch, settings: Settings, log: Log, assignment: Assignment
) -> AsyncIterator[MonitoredWork]:
    """Provide the work of sequencing. Each partition has its own snapshot file; if that is unavailable, work waits."""
    signatory = Signatory(settings)

    async def work(condition: PartitionHealth) -> None:
        with ExitStack() as held:

            @cache
            def database() -> sqlite3.Connection:
                file = f"{settings.topic_prefix}{condition.partition}.db"
                return held.enter_context(closing(opened(_folder(settings.data / "snapshots") / file)))

            begun = partial(_begun, settings, log, database, condition, watch)
            await sequence(log, begun, condition, assignment.settled, encode=signatory.encode)

    yield work


@asynccontextmanager
async def _projecting(
    watch: Watch, settings: Settings, log: KafkaLog, assignment: Assignment
) -> AsyncIterator[MonitoredWork]:
    """Provide the work of projecting into Redis."""
    del assignment
    files = redis_files(settings)
    views = store(settings, files.dropping)
    rewriting = asyncio.create_task(files.run(), name="mnemolog-redis-files")
    try:
        yield lambda condition: project(log, views, condition, watch)
    finally:
        rewriting.cancel()
        await views.close()
        await files.close()


def _begun(
    settings: Settings, log: Log, database: Callable[[], sqlite3.Connection], condition: PartitionHealth, watch: Watch
) -> Sequencing:
    rules = settings.rules()
    unsaved = partial(_log.warning, "the state of partition %d will be saved later: %s", condition.partition)
    return Sequencing(
        log,
        lambda: SqliteSnapshot(database(), rules, unsaved),
        rules,
        condition.partition,
        settings.partitions,
        committed=partial(watch.committed, condition),
        replayed=partial(watch.replayed, condition),
        accept_loss=settings.accept_lost_commands,
    )


def _folder(path: Path) -> Path:
    """Create a folder if necessary. Raises Unavailable if that fails."""
    try:
        path.mkdir(parents=True, exist_ok=True)
    except OSError as error:
        message = f"the data folder {path} cannot be written: {error.strerror}; choose another with --data"
        raise Unavailable(message) from error
    return path

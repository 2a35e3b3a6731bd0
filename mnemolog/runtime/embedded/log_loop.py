"""The main loop of the embedded runtime: one thread runs all workers on one SQLite file.

Each round handles all commands that have arrived since the last one (group commit):

1. append them to the log;
2. decide them and commit the facts durably;
3. update the views and their checkpoint;
4. answer the callers.

If the disk fails, only the round ends: callers get an error, and the state is rebuilt from the facts. If the log
contradicts itself, or the folder is removed, the loop ends.
"""

from __future__ import annotations

import asyncio
import logging
import secrets
import sqlite3
import threading
import time
from collections import deque
from collections.abc import Callable, Sequence
from concurrent import futures
from contextlib import suppress
from functools import partial

from mnemolog.domain.codec import Encode, Envelope, encode_command
from mnemolog.domain.ports.queries import PublishResult
from mnemolog.domain.values.errors import MnemologError, Unavailable, WriteRefused
from mnemolog.domain.values.outcomes import Outcome
from mnemolog.domain.values.records import CommandRecord, FactRecord
from mnemolog.domain.values.rules import ERASE_LIMIT, Rules
from mnemolog.domain.values.times import DAY
from mnemolog.projections.projector import Projector
from mnemolog.projections.stores.row_cache import RowCache
from mnemolog.projections.stores.sqlite import SqliteStore
from mnemolog.runtime.data_folder import Folder
from mnemolog.runtime.embedded.inbox import BESIDE, Inbox, PendingCallers, PendingCommand, fail_callers, settle
from mnemolog.runtime.embedded.rewriting import NightlyRewrite
from mnemolog.runtime.embedded.scrubbing import LONG, announce_wait, scrub_database
from mnemolog.runtime.embedded.views import renew_views
from mnemolog.runtime.monitoring.instrumentation import Instrumentation
from mnemolog.runtime.monitoring.partitions import PartitionHealth
from mnemolog.runtime.process.clock import now
from mnemolog.runtime.process.full_disk import DISK_ERRORS, skip_if_disk_full
from mnemolog.runtime.process.threads import join_thread, run_blocking
from mnemolog.runtime.process.watermark import Watermark
from mnemolog.runtime.retention.remains import NotPurged
from mnemolog.runtime.retention.usage_log import FollowedOffsets, UsageEraser
from mnemolog.service.read_counter import Recorder
from mnemolog.workers.log.sqlite import SqliteLog
from mnemolog.workers.log.sqlite_checkpoint import CheckpointThread
from mnemolog.workers.retention.eraser import FACTS, proposals
from mnemolog.workers.sequencer.loop import SequencerLoop
from mnemolog.workers.sequencer.snapshot_sqlite import SqliteSnapshot

_log = logging.getLogger(__name__)
_IDLE = 0.05
_BUSY = 0.001
_QUIET = 0.5
"""Seconds between two looks at a quiet file, to which the commands of earlier releases append directly."""
_NEVER_IDLE = 5.0
"""Seconds after which a busy server removes the remains of erased data from the write-ahead log."""
_AT_A_TIME = 0.01
"""Seconds of deleting old commands, during which writes may have to wait."""
_RETRY = 1.0
_HOUSEKEEPING = 60.0
_OUTCOME_DAYS = 1
_CREDENTIALS = ("token", "client")
_STOPPED = "the server has stopped on an error of its log"
_UNWRITABLE = "the data folder cannot be written"


class LogLoop:
    """The log, workers and views of one data folder. `submit` is part of the port `Commands`."""

    def __init__(  # noqa: PLR0913 -- a server's own settings, and who is told
        self,
        folder: Folder,
        rules: Rules,
        *,
        write_wait: float = 10.0,
        command_days: int = 7,
        upkeep: bool = True,
        recorder: Recorder | None = None,
        watch: Instrumentation | None = None,
        encode: Encode = encode_command,
        night: Callable[[int], int] = lambda _: 0,
    ) -> None:
        """Open the folder. The caller must hold its sequencing lock. `recorder` is told which counts to delete.

        `encode` also signs commands. Given a time, `night` returns the last night before it: work that blocks writes
        for long is done at night. Without `upkeep`, as for a command, old commands stay, there is no nightly
        work, and the eraser waits for the first write.
        """
        watch = watch or Instrumentation()
        self.sequencing = PartitionHealth(0)
        self.projecting = PartitionHealth(0)
        run_blocking(renew_views(folder))
        self.log: SqliteLog = folder.log()
        folder.pin()
        self._folder = folder
        self.store = SqliteStore(folder.connection, RowCache(_CREDENTIALS))
        self.projected = Watermark()
        self.failed: BaseException | None = None
        self.on_failure: Callable[[], None] = lambda: None
        state = folder.connection()
        self._sequencing = SequencerLoop(
            self.log,
            lambda: SqliteSnapshot(state, rules),
            rules,
            committed=partial(watch.record_commit, self.sequencing),
            replayed=partial(watch.record_replay, self.sequencing),
        )
        self._state_connection = state
        self._folding = CheckpointThread(folder.connection, folder.database)
        self.store.on_attached = self._folding.record_commit
        applied = partial(watch.record_batch, "projector", self.projecting)
        self._projector = Projector(self.log, self.store, applied=applied)
        self._usage = folder.usage()
        forget = (lambda _: None) if recorder is None else recorder.forget
        self._usage_erasing = UsageEraser(
            self.log, self._usage, FollowedOffsets(folder.usage_places), forget=forget, store=self.store
        )
        self._write_wait = write_wait
        self._encode = encode
        self._command_days = command_days
        self._upkeep = upkeep
        self._runs_eraser = upkeep
        self._inbox = Inbox()
        self._callers = PendingCallers()
        self._stopping = threading.Event()
        self._started = threading.Event()
        self._thread = threading.Thread(target=self._run, name="mnemolog-log")
        # Time of the oldest erasure. At the start, an earlier process may have been killed before it scrubbed.
        self._to_scrub: int | None = now()
        self._kept_house = self._kept_up = 0.0
        self._rewriting = NightlyRewrite(self.log, folder.database, night)
        self._expiring = self._suffering = False
        self._seen = -1
        self._finishing: deque[futures.Future[int]] = deque()

    # ---- for the HTTP interface --------------------------------------------------------------------------------------

    def start(self) -> None:
        """Start the loop, and wait until everything in the log is decided and projected. Raises what prevents it."""
        self._thread.start()
        self._started.wait()
        if self.failed is not None:
            self._thread.join()
            raise self.failed

    def stop(self) -> None:
        """Finish the round, save the state, and checkpoint the write-ahead log."""
        self._stopping.set()
        self._inbox.wake()
        join_thread(self._thread, "the log to be closed")
        if self.failed is not None:
            run_blocking(self.store.close())  # only now, because other threads read it until they are stopped

    def change_policy(self, rules: Rules, command_days: int) -> None:
        """Decide later commands under other rules, and keep commands for another time. Any thread may call this."""
        self._sequencing.change_rules(rules)
        self._command_days = command_days

    def finish_erasures(self) -> int:
        """Block until the eraser is done and the database has no trace of what it took. Raises Unavailable.

        Returns the end of the facts at that moment.
        """
        finished: futures.Future[int] = futures.Future()
        self._finishing.append(finished)
        self._inbox.wake()
        announced = False
        while not futures.wait([finished], LONG).done:
            if self.trouble or not self._thread.is_alive():
                raise Unavailable(self.trouble or _STOPPED)
            if self.sequencing.erasing and not announced:
                announce_wait(self._folder, "finishing a large erasure")
                announced = True
        return finished.result()

    @property
    def trouble(self) -> str:
        """Why writes are refused; empty if they are not."""
        if self.failed is not None:
            return "stopped on an error"
        if self._folder.is_removed():
            return "the data folder was removed"
        return _UNWRITABLE if self._suffering else ""

    async def submit(self, envelope: Envelope) -> Outcome:
        """Publish a command and return its outcome once reads show it."""
        waiting = self._put(envelope, placed=False)
        try:
            async with asyncio.timeout(self._write_wait):
                return await waiting.outcome
        except TimeoutError:
            message = "the command was not answered in time; it may still be accepted, and sending it again is safe"
            raise Unavailable(message) from None

    async def propose(self, envelopes: Sequence[Envelope]) -> Sequence[Outcome]:
        """Publish a worker's proposals; return their outcomes in order, once reads show them.

        Users' commands go first. Each round takes only a few proposals, so that new commands do not wait long.
        """
        several = [self._accept(envelope, placed=False) for envelope in envelopes]
        self._inbox.propose(several)
        try:
            async with asyncio.timeout(self._write_wait):
                return await asyncio.gather(*(one.outcome for one in several))
        except TimeoutError:
            message = "the proposals were not answered in time; making them again is safe"
            raise Unavailable(message) from None

    async def publish(self, envelopes: Sequence[Envelope], wait: float) -> Sequence[PublishResult]:
        """Append commands; return their offsets, and the outcomes that come within `wait` seconds."""
        several = [self._put(envelope, placed=True) for envelope in envelopes]
        try:
            async with asyncio.timeout(self._write_wait):
                offsets = await asyncio.gather(*(one.appended for one in several if one.appended))
            if wait:
                await asyncio.wait([one.outcome for one in several], timeout=wait)
            known = [one.outcome.result() if one.outcome.done() else None for one in several]
            return [PublishResult(0, offset, outcome) for offset, outcome in zip(offsets, known, strict=True)]
        except TimeoutError:
            message = "the commands were not taken in time; sending them again with the same ids is safe"
            raise Unavailable(message) from None
        finally:
            for one in several:
                if not one.outcome.cancel() and not one.outcome.cancelled():
                    one.outcome.exception()  # marks it as retrieved, or asyncio logs a warning

    async def decide_records(self, records: Sequence[CommandRecord]) -> Sequence[Outcome]:
        """Append encoded commands, and return their outcomes however long that takes. Raises Unavailable."""
        self._require_running()
        loop = asyncio.get_running_loop()
        commands = [PendingCommand(record, loop, None, loop.create_future()) for record in records]
        for command in commands:
            self._inbox.put(command)
        outcomes = asyncio.gather(*(command.outcome for command in commands))
        while not outcomes.done():
            await asyncio.wait([outcomes], timeout=_RETRY)
            if not outcomes.done():
                self._require_running()
        return outcomes.result()

    def _put(self, envelope: Envelope, *, placed: bool) -> PendingCommand:
        """Pass a command to the loop's thread. Raises Unavailable if it is stopping."""
        waiting = self._accept(envelope, placed=placed)
        self._inbox.put(waiting)
        return waiting

    def _require_running(self) -> None:
        if self.failed is not None or self._stopping.is_set():
            message = "the server is stopping; send the command again"
            raise Unavailable(message)
        if self._suffering:
            message = f"{_UNWRITABLE}; make room or repair the disk, then send it again"
            raise WriteRefused(message)

    def _accept(self, envelope: Envelope, *, placed: bool) -> PendingCommand:
        self._require_running()
        loop = asyncio.get_running_loop()
        appended = loop.create_future() if placed else None
        return PendingCommand(self._encode(envelope), loop, appended, loop.create_future())

    async def not_scrubbed(self) -> NotPurged:
        """Return whether SQLite's write-ahead log may contain erased data, and since when."""
        since = self._to_scrub
        return NotPurged("write-ahead log", 0 if since is None else 1, since)

    # ---- the loop's thread -------------------------------------------------------------------------------------------

    def _run(self) -> None:
        try:
            with self._folder.translate_errors():
                run_blocking(self._main())
        except BaseException as error:  # noqa: BLE001 -- the thread ends, and the process must know
            self.failed = error
            if self._started.is_set():
                _log.critical("the log cannot go on: %s", error, exc_info=not isinstance(error, MnemologError))
                self._fail_all(_STOPPED)
                self.on_failure()
        finally:
            self._folding.stop()  # always, because a remaining thread would keep the process alive
            if self.failed is not None:
                asyncio.run(self._abandon())
            self._started.set()

    async def _abandon(self) -> None:
        """Close the files after a failure, so that the next opening in this process does not share stale ones."""
        with suppress(sqlite3.Error, OSError):
            if self._folder.has_lost_only_log():
                await self.log.checkpoint()  # the acknowledged writes are still readable through our descriptor
        await self._usage.close()
        self._state_connection.close()
        await self.log.close()

    async def _main(self) -> None:
        self._folding.start()
        await self._recover()
        self._started.set()
        resting = False
        while not self._stopping.is_set():
            quiet = _QUIET if resting else _IDLE
            arrived = self._inbox.take(_BUSY if self._sequencing.state.erasing else quiet)
            if not self._runs_eraser and (arrived or self._finishing):
                self._runs_eraser = True
                self._seen = -1  # so that the next round is not skipped
            if damage := self._folding.damage or self.store.damage:
                fail_callers(arrived, _STOPPED)
                raise damage
            try:
                resting = not arrived and self._is_idle()
                if not resting:
                    await self._round(arrived)
                if self._finishing and not self._sequencing.state.erasing:
                    await self._scrub()
                if not arrived:
                    self._folder.require_in_place()
            except DISK_ERRORS as error:
                await self._handle_disk_error(error, arrived)
        self._folder.require_in_place()
        await self._close()

    async def _recover(self) -> None:
        read = await self._sequencing.start()
        _log.log(logging.INFO if read else logging.DEBUG, "replayed %d facts after the snapshot", read)
        await self._usage_erasing.step()  # before the eraser deletes the names that this needs
        await self._drain()
        self._sequencing.save()

    def _is_idle(self) -> bool:
        """Return whether a round would have nothing to do: the file is unchanged, and no work is left.

        Commands of other processes change the file. So does the last round itself, which one more round then checks.
        """
        (version,) = self._state_connection.execute("PRAGMA data_version").fetchone()
        before, self._seen = self._seen, version
        if version != before or self._expiring or self._to_scrub is not None or self._sequencing.state.unsaved:
            return False
        self._report_progress()
        return time.monotonic() - self._kept_house <= _HOUSEKEEPING

    async def _round(self, arrived: Sequence[PendingCommand]) -> None:
        offsets = await self.log.append(0, [waiting.record for waiting in arrived]) if arrived else []
        self._callers.add(arrived)
        if any(waiting.appended for waiting in arrived):
            self._folder.require_in_place()
        settle((w.loop, w.appended, at) for w, at in zip(arrived, offsets, strict=True) if w.appended is not None)
        done = await self._drain(offsets[-1] + 1 if offsets else None)
        if not (done or arrived) or time.monotonic() - self._kept_up > _NEVER_IDLE:
            await self._keep_up()
        if self._expiring:
            self._expiring = not await self.log.expire(
                now() - self._command_days * DAY, now() - _OUTCOME_DAYS * DAY, _AT_A_TIME
            )
            self._to_scrub = self._to_scrub or now()

    async def _drain(self, until: int | None = None) -> bool:
        """Decide and project up to this command offset, or everything; return whether there was anything.

        Commands of other processes are rare, so they are only handled in rounds without `until`. Checking for them
        after each round would take a tenth of the time of an append.
        """
        done = False
        while until is None or self._sequencing.state.position.offset < until:
            transaction = await self._sequencing.step()
            if transaction is None:
                break
            self._folder.require_in_place()  # after the commit, before anybody hears of it
            done = True
            await self._usage_erasing.take(transaction.facts)
            await self._project(self._sequencing.state.offset, quietly=not any(map(_is_memory_fact, transaction.facts)))
            self._callers.answer(transaction.outcomes)
            rows = len(transaction.facts) + len(transaction.outcomes)
            self._folding.record_commit(rows, len(transaction.tombstones))
            if transaction.tombstones or transaction.forget:
                self._to_scrub = self._to_scrub or now()
        if until is None and await self._project(None):
            done = True
        self._report_progress()
        facts = ERASE_LIMIT if self._finishing else BESIDE if self._inbox.users_write else FACTS
        proposed = proposals(self._sequencing.state, secrets.token_bytes, self._encode, facts)
        if proposed and self._runs_eraser:
            await self.log.append(0, proposed)
        return done

    def _report_progress(self) -> None:
        """Report that everything has been decided and projected."""
        state = self._sequencing.state
        self.sequencing.report_progress(state.position.offset)
        self.sequencing.erasing = len(state.erasing)
        self.projecting.report_progress(self._projector.checkpoint.offset)
        self.sequencing.report_caught_up()
        self.projecting.report_caught_up()

    async def _project(self, until: int | None, *, quietly: bool = False) -> int:
        """Apply facts up to an offset, or all; return their number.

        `quietly` does not wake the vector index, which also checks regularly, and when somebody searches.
        """
        read = 0
        while until is None or self._projector.checkpoint.offset < until:
            count = await self._projector.step()
            if not count:
                break
            read += count
            if until is None:
                self._folding.record_commit(count)
        if not quietly:
            self.projected.advance(self._projector.checkpoint.offset)
        self._usage_erasing.advance_to(self._projector.checkpoint.offset)
        return read

    async def _keep_up(self) -> None:
        """Do regular housekeeping: when there is time, or, on a busy server, after a while."""
        self._kept_up = time.monotonic()
        self._sequencing.save()
        if self._to_scrub is not None and await self.log.cut_off():
            self._to_scrub = None
        if time.monotonic() - self._kept_house > _HOUSEKEEPING:
            self._kept_house = time.monotonic()
            self._usage_erasing.keep()
            self._to_scrub = self._to_scrub or now()  # retention may have deleted usage records
            self._expiring = self._upkeep
            if self._upkeep and await self._rewriting.step():
                self._to_scrub = self._to_scrub or now()

    async def _scrub(self) -> None:
        """Answer those who wait in `finish_erasures`."""
        self._sequencing.save()
        while self._finishing:
            finished = self._finishing.popleft()
            try:
                await scrub_database(self._folder, self.log)
                finished.set_result(await self.log.end(0))
            except DISK_ERRORS as error:  # no room for a copy of the file, say: writes can go on
                finished.set_exception(error)

    async def _handle_disk_error(self, error: Exception, arrived: Sequence[PendingCommand]) -> None:
        """Tell all callers what is wrong with the disk, then start again from the facts."""
        _log.error("the data folder cannot be written: %s", error)
        what = f"the data folder cannot be written ({error}); the command may not have been kept, send it again"
        self._suffering = True
        self._fail_all(what)
        fail_callers(arrived, what)
        self.sequencing.report_blocked(_UNWRITABLE)
        self.projecting.report_blocked(_UNWRITABLE)
        while not self._stopping.is_set():
            try:
                await self._recover()
            except DISK_ERRORS as again:
                self._folder.require_in_place()
                _log.warning("still cannot write: %s", again)
                self._stopping.wait(_RETRY)
            else:
                self._suffering = False
                return

    def _fail_all(self, what: str) -> None:
        self._callers.fail_all(what)
        fail_callers(self._inbox.take_all(), what)

    async def _close(self) -> None:
        self._folding.stop()
        self._fail_all("the server is stopping; send the command again")
        with skip_if_disk_full():
            self._sequencing.save()
            self._usage_erasing.keep()
        self._folder.unpin_log()
        await self._usage.close()
        await self.store.close()
        self._state_connection.close()
        with skip_if_disk_full():
            await self.log.cut_off()
        await self.log.close()


def _is_memory_fact(fact: FactRecord) -> bool:
    return "/memory/" in fact.headers["stream"]

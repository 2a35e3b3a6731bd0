"""Run an operator's commands on a data folder, with or without a running server.

If a server runs, the command is written into its file, and the server decides it. Otherwise it is decided here.
"""

from __future__ import annotations

import asyncio
import math
import secrets
import time
from collections.abc import Sequence
from contextlib import suppress
from typing import Self

from mnemolog.domain.aggregates.maintenance import ExpireRecord
from mnemolog.domain.aggregates.person import ClosePerson
from mnemolog.domain.codec import Encode, Envelope, decode_outcome
from mnemolog.domain.erasure.owner import EraseOwner
from mnemolog.domain.erasure.ranges import Erase, EraseRange
from mnemolog.domain.values.errors import Unavailable
from mnemolog.domain.values.outcomes import Accepted, Outcome, Rejected
from mnemolog.domain.values.records import CommandRecord
from mnemolog.domain.values.rules import ERASE_LIMIT, Rules
from mnemolog.domain.values.schema import Command
from mnemolog.projections.people import StorePeople
from mnemolog.projections.projector import Projector
from mnemolog.projections.queries import StoreQueries
from mnemolog.projections.retention_index import StoreDue
from mnemolog.projections.stores.sqlite import SqliteStore
from mnemolog.projections.views import keys
from mnemolog.runtime.command_signing import Signatory
from mnemolog.runtime.data_folder import Folder, SequencingLock, require_folder
from mnemolog.runtime.embedded.scrubbing import (
    LONG,
    announce_wait,
    is_dirty,
    is_quick,
    report_failure,
    scrub_database,
    scrub_vectors,
)
from mnemolog.runtime.embedded.views import open_views
from mnemolog.runtime.operator import envelope_of, require_accepted
from mnemolog.runtime.retention.people import PeopleUpkeep
from mnemolog.runtime.retention.usage_log import FollowedOffsets, UsageEraser
from mnemolog.runtime.settings.settings import Settings
from mnemolog.runtime.sharing.guest import Guest
from mnemolog.runtime.sharing.protocol import FINISH_ERASURES, Call, HolderGone
from mnemolog.workers.log.sqlite import SqliteLog
from mnemolog.workers.retention.eraser import proposals
from mnemolog.workers.sequencer.loop import SequencerLoop
from mnemolog.workers.sequencer.snapshot_sqlite import SqliteSnapshot

_WAIT = 10.0
_POLL = 0.02
_ERASING = (ClosePerson, Erase, EraseOwner, EraseRange, ExpireRecord)


class LocalOperator:
    """The port `Operator` for a data folder."""

    def __init__(self, settings: Settings, *, new: bool = False) -> None:
        """With `new`, the folder may be created. Raises Unavailable."""
        self._folder = Folder(settings.data) if new else require_folder(settings)
        self._rules = settings.rules()
        self._erased = False
        self._encode = Signatory(settings).encode

    async def __aenter__(self) -> Self:
        """Open the folder. Creates the database if necessary."""
        self.store = await open_views(self._folder)
        self._log = self._folder.log()
        self.queries = StoreQueries(self.store)
        self.people = StorePeople(self.store)
        self.due = StoreDue(self.store)
        self.usage = self._folder.usage()
        return self

    async def __aexit__(self, kind: type[BaseException] | None, *_: object) -> None:
        """Close the folder. Unless the command was interrupted, finish erasures first."""
        if kind is None or issubclass(kind, Exception):
            with report_failure(self._folder):
                await self._finish_erasures()
        await self.usage.close()
        await self.store.close()
        await self._log.close()

    async def submit(self, tenant: str, command: Command) -> Accepted:
        """Send a tenant's command and return its acceptance. Raises CommandRejected, Unavailable."""
        (outcome,) = await self.propose([envelope_of(tenant, command)])
        return require_accepted(outcome)

    async def propose(self, envelopes: Sequence[Envelope]) -> Sequence[Outcome]:
        """Send commands and return their outcomes in order, once reads show them. Raises Unavailable."""
        self._erased |= any(isinstance(envelope.command, _ERASING) for envelope in envelopes)
        lock = SequencingLock(self._folder)
        try:
            records = [self._encode(envelope) for envelope in envelopes]
            return await _sequence_commands(
                lock, self._folder, self._log, self.store, records, self._rules, self._encode
            )
        finally:
            lock.release()

    async def _finish_erasures(self) -> None:
        """Finish what this command or a killed program has begun."""
        notes = [note for note in await self.people.notes() if note.what != "hold"]
        if not (notes or is_dirty(self._folder) or await self._has_work_left()):
            return
        lock = SequencingLock(self._folder)
        if not lock.acquire():
            if self._erased:
                await asyncio.to_thread(_hurry_holder, self._folder)
            return

        async def decide(envelopes: Sequence[Envelope]) -> Sequence[Outcome]:
            records = [self._encode(envelope) for envelope in envelopes]
            await self._log.append(0, records)
            await decide_all(self._folder, self._log, self.store, self._rules, self._encode)
            return [
                outcome for record in records if (outcome := await _find_visible_outcome(self._log, self.store, record))
            ]

        try:
            await decide([])
            await PeopleUpkeep(decide, self.store).resume_erasures()
            await scrub_database(self._folder, self._log)
            await scrub_vectors(self._folder, await self._log.end(0))
        finally:
            lock.release()

    async def _has_work_left(self) -> bool:
        """Tell whether commands are undecided, or the eraser has not begun with something that is hidden."""
        hidden = await self.store.names(0, keys.prefix("hidden"))
        if any(name.endswith(('"owner"]', '"memory"]')) for name, _ in hidden):
            return True
        reached = await self.store.checkpoint(0)
        return (reached.position.offset if reached else 0) < (await self._log.bounds(0))[1]


def _hurry_holder(folder: Folder) -> None:
    """Have the process that holds a folder finish erasures, unless its users would wait long. Raises Unavailable."""
    if not is_quick(folder):
        message = "it is in use and too large to be rewritten now; that is done at night, or when it is closed"
        raise Unavailable(message)
    guest = Guest(folder.path, None)
    try:
        with suppress(HolderGone):
            guest.call(Call(FINISH_ERASURES))
    finally:
        guest.disconnect()
    if is_dirty(folder):
        message = "the process that has it open has not finished yet"
        raise Unavailable(message)


async def finish_erasures(settings: Settings) -> None:
    """Finish the erasures in a folder, as the end of an operator's command does."""
    async with LocalOperator(settings):
        pass


async def _sequence_commands(
    lock: SequencingLock,
    folder: Folder,
    log: SqliteLog,
    store: SqliteStore,
    records: Sequence[CommandRecord],
    rules: Rules,
    encode: Encode,
) -> Sequence[Outcome]:
    """Append the commands and wait for their outcomes. If no server holds the lock, decide them here."""
    await log.append(0, records)
    deadline = time.monotonic() + _WAIT
    while True:
        outcomes = [o for record in records if (o := await _find_visible_outcome(log, store, record)) is not None]
        if len(outcomes) == len(records):
            return outcomes
        if lock.acquire():
            await decide_all(folder, log, store, rules, encode)
            lock.release()
        elif time.monotonic() < deadline:
            await asyncio.sleep(_POLL)
        else:
            break
    message = "the server that runs on this data folder has not answered in time; the command may still be accepted"
    raise Unavailable(message)


async def _find_visible_outcome(log: SqliteLog, store: SqliteStore, record: CommandRecord) -> Outcome | None:
    """Return a command's outcome once the views show its effects, otherwise None."""
    found = await log.outcome(0, record.headers["ce_id"])
    if found is None:
        return None
    outcome = decode_outcome(found)
    reached = await store.checkpoint(0)
    shown = reached is not None and reached.position >= outcome.position
    return outcome if shown or isinstance(outcome.result, Rejected) else None


async def decide_all(folder: Folder, log: SqliteLog, store: SqliteStore, rules: Rules, encode: Encode) -> None:
    """Decide and project everything in the log.

    The caller must hold the sequencing lock. `encode` encodes proposals.
    """
    connection, usage = folder.connection(), folder.usage()
    try:
        sequencing = SequencerLoop(log, lambda: SqliteSnapshot(connection, rules), rules)
        await sequencing.start()
        erasing = UsageEraser(log, usage, FollowedOffsets(folder.usage_places), forget=lambda _: None, store=store)
        await erasing.step()
        announce_at = time.monotonic() + LONG
        while True:
            while (transaction := await sequencing.step()) is not None:
                await erasing.take(transaction.facts)
            proposed = proposals(sequencing.state, secrets.token_bytes, encode, ERASE_LIMIT)
            if not proposed:
                break
            if time.monotonic() > announce_at:
                announce_wait(folder, "finishing a large erasure")
                announce_at = math.inf
            await log.append(0, proposed)
        sequencing.save()
        projector = Projector(log, store)
        while await projector.step():
            pass
    finally:
        await usage.close()
        connection.close()

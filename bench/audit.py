"""Audits of a data folder: checking the log, deciding again, comparing views, replay, export and import.

`python -m bench.audit 1000000` uses another number of facts: events, memories and their changes.
"""

from __future__ import annotations

import asyncio
import json
import os
import sqlite3
import sys
import tempfile
import time
from collections.abc import Awaitable, Callable
from dataclasses import replace
from pathlib import Path
from typing import Any

from bench.core import record_of
from mnemolog.audit.log_reader import AuditSubject, Differences, Facts, pages
from mnemolog.audit.past.state_at import Moment, replay_state
from mnemolog.audit.transfer.copying import import_facts
from mnemolog.audit.transfer.export import ExportManifest, export
from mnemolog.audit.verification.chain_walk import ChainCheck
from mnemolog.audit.verification.partition import Check, verify_partition
from mnemolog.audit.verification.rederivation import candidates
from mnemolog.cli.audit.verify import start_verifiers
from mnemolog.domain.aggregates.memory import AddMemory, MemoryChange, MemoryTarget, NewMemory, Owner, UpdateMemory
from mnemolog.domain.aggregates.session_commands import (
    AppendEvents,
    CreateSession,
    Emitter,
    InSpace,
    NewEvent,
    NewSession,
    SessionTarget,
)
from mnemolog.domain.aggregates.space import ByUser, CreateSpace, NewSpace
from mnemolog.domain.ports.audit import ignore_progress
from mnemolog.domain.values.records import Position
from mnemolog.domain.values.rules import Rules
from mnemolog.domain.values.schema import Command
from mnemolog.process import setup
from mnemolog.projections.projector import Projector, project
from mnemolog.projections.stores.sqlite import SqliteStore
from mnemolog.projections.stores.sqlite_dump import SqliteDump
from mnemolog.server.data_folder import FolderFiles
from mnemolog.settings.settings import Settings
from mnemolog.workers.sequencer.loop import SequencerLoop
from mnemolog.workers.sequencer.snapshot_sqlite import SqliteSnapshot
from mnemolog.workers.sequencer.state import State

FACTS = 120_000
_ROUND = 2_000
_USER = "u"
_TEXT = "The user prefers dark mode and metric units, and would rather not be called before nine."


def audit(path: Path, facts: int = FACTS) -> dict[str, float]:
    """Return figures per second."""
    return asyncio.run(_measure_folder(path, facts))


async def _measure_folder(path: Path, fact_count: int) -> dict[str, float]:
    folder = FolderFiles(path / "here")
    await _fill_folder(folder, fact_count)
    log, views = folder.log(), folder.connection()
    walk = ChainCheck(0, 1, Differences())

    async def walked() -> None:
        async for page in pages(log, 0):
            walk.take(page)
        walk.finish()

    reading = await _seconds(lambda: _read(log))
    walking = await _seconds(walked)
    facts = walk.facts
    rules = Rules()
    check = Check(1, lambda: _state(rules), project, candidates(rules), SqliteDump(views))

    async def verify_whole_log() -> None:
        result, _ = await verify_partition(log, 0, check)
        assert result.found.count == 0, result.found.said
        assert result.derived == facts

    verifying = await _seconds(verify_whole_log)
    begun = time.perf_counter()
    with start_verifiers(Settings(data=path / "here"), 1, os.cpu_count() or 1, ignore_progress) as apart:
        check = replace(check, apart=apart)
        await verify_whole_log()
    at_once = time.perf_counter() - begun
    middle = Moment(position=Position(0, walk.position.offset // 2))
    replaying = await _seconds(lambda: replay_state(log, 1, AuditSubject(tenant="bench"), middle, project))
    out, destination = path / "out", FolderFiles(path / "there")
    out.mkdir()
    exporting = await _seconds(lambda: export(log, 1, out, ExportManifest("now", {})))
    new = destination.log()
    importing = await _seconds(lambda: import_facts(new, 1, out))
    for open_log in (new, log):
        await open_log.close()
    views.close()
    return {
        "facts": facts,
        "read from the log, and nothing else, per second": round(facts / reading),
        "walked (chains, versions, ordinals) per second": round(facts / walking),
        "walked, decided again, views compared per second": round(facts / verifying),
        "the same on all cores, per second": round(facts / at_once),
        "replayed to the middle of the log per second": round(facts / replaying),
        "exported per second": round(facts / exporting),
        "imported per second": round(facts / importing),
    }


def _state(rules: Rules) -> State:
    return State(SqliteSnapshot(sqlite3.connect(":memory:", isolation_level=None), rules))


async def _seconds(work: Callable[[], Awaitable[Any]]) -> float:
    """Return the processor time in seconds, which other programs do not affect."""
    start = time.process_time()
    await work()
    return time.process_time() - start


async def _read(log: Facts) -> None:
    async for _ in pages(log, 0):
        pass


async def _fill_folder(folder: FolderFiles, fact_count: int) -> None:
    """Fill a folder: a third events in batches, a third memories, a third changes of them."""
    log, connection = folder.log(), folder.connection()
    store, rules = SqliteStore(folder.connection), Rules()
    sequencing = SequencerLoop(log, lambda: SqliteSnapshot(connection, rules), rules)
    projector = Projector(log, store)
    await sequencing.start()
    facts = 0

    async def send_commands(*commands: Command) -> list[str]:
        nonlocal facts
        subjects: list[str] = []
        await log.append(0, [record_of(command) for command in commands])
        while (transaction := await sequencing.step()) is not None:
            subjects += [fact.headers["ce_subject"] for fact in transaction.facts]
        while await projector.step():
            pass
        facts += len(subjects)
        return subjects

    (space,) = await send_commands(CreateSpace(target=ByUser(user=_USER), parts=(NewSpace(),)))
    opened = CreateSession(target=InSpace(space=space, user=_USER), parts=(NewSession(participants=[_USER]),))
    (session,) = await send_commands(opened)
    target = SessionTarget(space=space, user=_USER, session=session)
    event = NewEvent(body={"content": _TEXT}, emitter=Emitter(type="user", id=_USER))
    while facts < fact_count:
        await send_commands(*(AppendEvents(target=target, parts=(event,) * 10) for _ in range(_ROUND // 10)))
        owners = (Owner(agent="bot", invoker=f"i{n % 50}") for n in range(_ROUND))
        memories = await send_commands(
            *(AddMemory(target=owner, parts=(NewMemory(content=_TEXT),)) for owner in owners)
        )
        change = MemoryChange(content=_TEXT + " Really.")
        await send_commands(
            *(UpdateMemory(target=MemoryTarget(memory=memory_id), parts=(change,)) for memory_id in memories)
        )
    await store.close()
    connection.close()
    await log.close()


if __name__ == "__main__":
    setup.set_up()
    with tempfile.TemporaryDirectory(prefix="mnemolog-bench-") as here:
        figures = audit(Path(here), int(sys.argv[1]) if len(sys.argv) > 1 else FACTS)
    sys.stdout.write(json.dumps(figures, indent=2) + "\n")

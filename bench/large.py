"""A data folder with 100,000 memories of one owner and a million facts: lists, counts, filters, restart and memory.

The folder is filled without HTTP. Then a real server uses it.
"""

from __future__ import annotations

import asyncio
import gc
import os
import sqlite3
import time
import tracemalloc
from dataclasses import replace
from pathlib import Path
from urllib.parse import quote

from bench.core import bare_commits, record_of, resident
from bench.filling import open_filler
from bench.line import Line, find_percentile, latencies
from mnemolog.domain.aggregates.memory import AddMemory, NewMemory, Owner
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
from mnemolog.domain.values.rules import Rules
from mnemolog.domain.values.schema import Command
from mnemolog.process.clock import now
from mnemolog.process.server_process import ServerProcess, run_json
from mnemolog.server.data_folder import FolderFiles
from mnemolog.workers.sequencer.decide_batch import Sequencer
from mnemolog.workers.sequencer.snapshot_sqlite import SqliteSnapshot
from mnemolog.workers.sequencer.state import State

MEMORIES, FEWER = 100_000, 10_000
FACTS = 1_000_000
_IN_A_SESSION = 20_000
_TENANT, _USER = "bench", "u"
_AT_ONCE = 500
_ROUNDS = 60


def large(path: Path, facts: int = FACTS) -> dict[str, float]:
    """Return figures in milliseconds, seconds and bytes."""
    os.environ["MNEMOLOG_MODEL"] = "hashing"
    folder = FolderFiles(path)
    start = time.perf_counter()
    asyncio.run(_fill(folder, facts))
    filled = time.perf_counter() - start
    state = _state(folder)
    empty = _start_server(path.with_name("empty"))
    empty[0].stop()
    server, taking = _start_server(path)
    try:
        credential = run_json("clients", "create", "--tenant", _TENANT, "--data", str(path))
        server.wait_ready(600)
        line = Line(server.url, "")
        form = f"grant_type=client_credentials&client_id={credential['id']}&client_secret={credential['secret']}"
        line.authorization = f"Bearer {line.json('POST', '/oauth/token', form)['access_token']}"
        return {
            "facts in the log": facts,
            "facts filled in per second": round(facts / filled),
            "restart until writes and reads are taken, s": taking,
            "reference: start on an empty folder, s": empty[1],
            **_reads(line),
            **state,
            "server's resident memory, MiB": resident(server.pid),
            "log, views and state on disk, bytes a fact": round(folder.database.stat().st_size / facts),
            "reference: bare durable SQLite commit, p50 ms": find_percentile(bare_commits(path / "bare.db")),
        }
    finally:
        server.stop()


def _start_server(path: Path) -> tuple[ServerProcess, float]:
    """Start a server; return it and the seconds until it accepted requests."""
    start = time.perf_counter()
    server = ServerProcess(path)
    return server, round(time.perf_counter() - start, 2)


def _reads(line: Line) -> dict[str, float]:
    def time_listing(query: str) -> float:
        return find_percentile(latencies(line, line.request("GET", f"/v1/memories{query}"), _ROUNDS))

    owned = {n: f"agentID eq 'a' and invokerID eq 'owner of {n}'" for n in (MEMORIES, FEWER)}
    content_filter = quote(f"{owned[FEWER]} and contains(content,'number 77')")
    return {
        f"list page of 50 out of {MEMORIES:,}, p50 ms": time_listing(f"?$top=50&$filter={quote(owned[MEMORIES])}"),
        f"list page of 50 after 50,000 of {MEMORIES:,}, p50 ms": time_listing(
            f"?$top=50&$skip=50000&$filter={quote(owned[MEMORIES])}"
        ),
        f"count of {MEMORIES:,}, p50 ms": time_listing(f"?$top=0&$count=true&$filter={quote(owned[MEMORIES])}"),
        f"`contains` over {FEWER:,}, p50 ms": time_listing(f"?$top=50&$filter={content_filter}"),
        "reference: HTTP request that does nothing, p50 ms": find_percentile(
            latencies(line, line.request("GET", "/health/live"), _ROUNDS)
        ),
    }


async def _fill(folder: FolderFiles, facts: int) -> None:
    async with open_filler(folder) as filled:

        async def create_entity(command: Command) -> str:
            return (await filled.decided(command))[-1].headers["ce_subject"]

        for count in (MEMORIES, FEWER):
            owner = Owner(agent="a", invoker=f"owner of {count}")
            for first_number in range(0, count, _AT_ONCE):
                numbers = range(first_number, first_number + _AT_ONCE)
                await filled.decided(
                    *(AddMemory(target=owner, parts=(NewMemory(content=f"a memory, number {n}"),)) for n in numbers)
                )
        space = await create_entity(CreateSpace(target=ByUser(user=_USER), parts=(NewSpace(),)))
        event = NewEvent(body={"content": "hello, this is an event"}, emitter=Emitter(type="user", id=_USER))
        remaining_facts = facts - MEMORIES - FEWER
        while remaining_facts > 0:
            session = await create_entity(
                CreateSession(target=InSpace(space=space, user=_USER), parts=(NewSession(participants=[_USER]),))
            )
            target = SessionTarget(space=space, user=_USER, session=session)
            for _ in range(0, min(remaining_facts, _IN_A_SESSION), 200):
                await filled.decided(AppendEvents(target=target, parts=(event,) * 200))
            remaining_facts -= _IN_A_SESSION


def _state(folder: FolderFiles) -> dict[str, float]:
    """Return the size of the sequencer's state per stream, and its memory per event."""
    database = folder.connection()
    (stream,) = database.execute("SELECT avg(length(name) + length(row)) FROM state_streams").fetchone()
    database.close()
    return {
        "sequencer's state, bytes a stream": round(stream),
        "sequencer's state in memory, bytes an event": _measure_state_bytes(),
    }


def _measure_state_bytes() -> float:
    """Return how many bytes of memory the state needs for each of 20,000 events that are in its snapshot already."""
    database = sqlite3.connect(":memory:", isolation_level=None)
    state = State(SqliteSnapshot(database, Rules()))
    sequencer = Sequencer(state, Rules())
    offset = 0

    def decided(command: Command) -> str:
        nonlocal offset
        record = replace(record_of(command), offset=offset, time=now() + offset)
        offset += 1
        subject = sequencer.sequence([record]).facts[-1].headers["ce_subject"]
        state.save()
        return subject

    space = decided(CreateSpace(target=ByUser(user=_USER), parts=(NewSpace(),)))
    opened = CreateSession(target=InSpace(space=space, user=_USER), parts=(NewSession(participants=[_USER]),))
    target = SessionTarget(space=space, user=_USER, session=decided(opened))
    event = NewEvent(body={"content": "hello, this is an event"}, emitter=Emitter(type="user", id=_USER))
    append = AppendEvents(target=target, parts=(event,) * 200)
    for _ in range(10):  # fills caches of a fixed size
        decided(append)
    gc.collect()
    tracemalloc.start()
    before, _ = tracemalloc.get_traced_memory()
    for _ in range(100):
        decided(append)
    gc.collect()
    after, _ = tracemalloc.get_traced_memory()
    tracemalloc.stop()
    database.close()
    return round((after - before) / 20_000, 2)

"""The number of rows that an import reads grows linearly with the export."""

import asyncio
from uuid import UUID

import pytest

from mnemolog import Memory
from mnemolog.client.person_import import Imported
from mnemolog.domain.copies.export_parts import PART_RECORDS, read_export, split_export
from mnemolog.domain.ports.storage import Checkpoint
from mnemolog.domain.values.records import START
from mnemolog.domain.values.view_ops import Put, Rank
from mnemolog.projections.person_records import RecordFinder
from mnemolog.projections.stores import sqlite, sqlite_pages
from mnemolog.service.bus import CommandBus
from tests.support.doubles.store import MemoryStore

pytestmark = pytest.mark.unit


def make_export(size):
    """Return an export with one long chat whose answers cite an old memory, plus keyed memories and sessions."""
    common = {"agent": "assistant", "content": "tea", "created": "2020-01-01"}
    answer = common | {"group": "chat", "role": "ASSISTANT", "given": [{"id": str(UUID(int=0)), "version": 1}]}
    session = {"space": "space", "participants": ["ann"]}
    event = {
        "sequence": 0,
        "body": {"content": "tea " * 30},
        "type": "message",
        "emitter": {"type": "user", "id": "ann"},
    }
    return {
        "user": "ann",
        "memories": [common | {"id": str(UUID(int=number)), "key": str(number)} for number in range(size)],
        "messages": [answer | {"id": f"message {number}"} for number in range(size)],
        "spaces": [{"id": "space"}],
        "sessions": [session | {"id": f"session {number}", "events": [event]} for number in range(size // 4)],
    }


def test_rows_read_during_an_import_grow_linearly_with_the_export_size(monkeypatch):
    keys_read = []
    parse_row = sqlite.parse_checked_row
    for module in (sqlite, sqlite_pages):
        monkeypatch.setattr(module, "parse_checked_row", lambda *row: keys_read.append(row[0]) or parse_row(*row))
    monkeypatch.setattr("mnemolog.domain.copies.export_parts.PART_BYTES", 2_000)
    monkeypatch.setattr("mnemolog.service.imports.directory._KEPT_SECONDS", 600)
    row_counts = []
    for size in (60, 300):
        with Memory(":memory:", model="hashing") as memory:
            export = make_export(size)
            keys_read.clear()
            assert memory.import_person(export) == Imported(size, size, 1, size // 4, size // 4)
            assert memory.import_person(export) == Imported()
            row_counts.append(len(keys_read))
    assert row_counts[1] < 6 * row_counts[0]


def test_an_incremental_scan_finds_rows_inserted_before_its_bookmark():
    store, bookmarks = MemoryStore(), {}

    async def add_and_scan(offset, score):
        ops = [Put(str(score), {"score": score}), Rank(str(score), "family", "index", score)]
        await store.apply(0, offset - 1, ops, Checkpoint(offset, START))
        return [row["score"] async for row in RecordFinder(store).scan_new("index", bookmarks)]

    assert asyncio.run(add_and_scan(1, 10)) == [10]
    assert asyncio.run(add_and_scan(2, 20)) == [20]
    assert asyncio.run(add_and_scan(3, 15)) == [10, 15, 20]
    assert asyncio.run(add_and_scan(4, 30)) == [30]


@pytest.fixture
def commands(monkeypatch):
    """Return a list that records the commands sent by use cases."""
    sent, send = [], CommandBus.send_envelopes

    def record(bus, ctx, envelopes):
        sent.extend(envelope.command for envelope in envelopes)
        return send(bus, ctx, envelopes)

    monkeypatch.setattr(CommandBus, "send_envelopes", record)
    return sent


def make_record(number, agent, **fields):
    created = f"2020-01-01T00:00:00.{number:06}Z"
    return {"id": str(UUID(int=number)), "agent": agent, "content": f"Note {number}.", "created": created, **fields}


def test_an_import_sends_one_command_per_agent_even_if_records_are_interleaved(commands):
    agents = ["assistant", "planner", "critic"]
    export = {"user": "ann", "memories": [make_record(number, agents[number % 3]) for number in range(60)]}
    with Memory(":memory:", model="hashing") as memory:
        assert memory.import_person(export) == Imported(memories=60)
    assert [command.target.agent for command in commands] == agents
    assert [step.fact.content for step in commands[1].parts] == [f"Note {number}." for number in range(1, 60, 3)]


def test_an_import_stores_a_memory_before_the_answer_that_cites_it(commands):
    chat = {"agent": "assistant", "group": "chat"}
    question = make_record(1, role="USER", **chat)
    answer = make_record(3, role="ASSISTANT", given=[{"id": str(UUID(int=2)), "version": 1}], **chat)
    export = {"user": "ann", "memories": [make_record(2, "planner")], "messages": [question, answer]}
    with Memory(":memory:", model="hashing") as memory:
        assert memory.import_person(export) == Imported(memories=1, messages=2)
    assert [command.target.agent for command in commands] == ["planner", "assistant"]
    assert commands[1].parts[1].fact.given[0].id == commands[0].parts[0].id


def make_long_session():
    export = make_export(4)
    (session,) = export["sessions"]
    session["events"] = [session["events"][0] | {"sequence": number} for number in range(PART_RECORDS + 1)]
    return export


def test_an_import_limits_the_number_of_records_per_request():
    many_spaces = {"user": "ann", "spaces": [{"id": str(number)} for number in range(PART_RECORDS + 1)]}
    for export in (make_export(PART_RECORDS), make_long_session(), many_spaces):
        counts = [
            len(part.memories)
            + len(part.messages)
            + (sum(len(row.events) for row in part.sessions) or len(part.spaces))
            for part in split_export(read_export(export), pytest.fail)
        ]
        assert max(counts) == PART_RECORDS


def test_a_dry_run_counts_a_session_once_although_it_spans_several_requests():
    with Memory(":memory:", model="hashing") as memory:
        assert memory.import_person(make_long_session(), dry_run=True) == Imported(4, 4, 1, 1, PART_RECORDS + 1)

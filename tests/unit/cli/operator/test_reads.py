"""Operator commands that show a tenant's data are recorded in the usage log."""

from __future__ import annotations

import json
import sqlite3
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from mnemolog import Memory
from tests.support.command_line import Run, begin

pytestmark = pytest.mark.unit


def looks(run: Run) -> list[dict[str, Any]]:
    """Return the operator's records in the usage log."""
    said = run("audit", "usage", "--tenant", "acme", "--json").out
    return [one for one in map(json.loads, said.splitlines()) if one["actor"] == "operator/cli"]


@pytest.mark.parametrize(
    "command",
    [
        ("log", "show"),
        ("audit", "show", "acme/access"),
        ("audit", "replay", "--tenant", "acme", "--as-of", "2999-01-01"),
        ("audit", "export", "FOLDER"),
        ("backup", "FOLDER"),
    ],
)
def test_an_operators_read_is_recorded_in_the_usage_log(
    command: tuple[str, ...], run: Run, data: Path, tmp_path: Path
) -> None:
    begin(data)
    for tenant in ("acme", "bolt"):
        run("clients", "create", "--tenant", tenant)
    run("tokens", "list")
    assert looks(run) == []
    code, _, error = run(*(str(tmp_path / "copy") if part == "FOLDER" else part for part in command))
    assert (code, "usage log" in error) == (0, False), error
    (look,) = looks(run)
    assert (look["tenant"], look["action"], look["calls"]) == ("acme", "audit", 1)


@pytest.fixture
def memory_id(data, monkeypatch):
    """Fill a folder through the Python API, without credentials. Return the id of Ann's memory."""
    monkeypatch.setenv("MNEMOLOG_MODEL", "hashing")
    with Memory(data, tenant="acme", settings={"usage": "queries"}) as memory:
        memory.conversation("monday", user="ann").add("user", "I like tea.")
        entry = memory.add("Ann likes tea.", user="ann")
        memory.search("which tea", user="ann")
    return entry.id


def count_reads(data):
    with closing(sqlite3.connect(data / "mnemolog.db")) as database:
        return sum(json.loads(value)["calls"] for (value,) in database.execute("SELECT value FROM usage"))


def test_each_command_that_shows_or_copies_texts_leaves_a_record(run, data, memory_id, tmp_path):
    commands = [
        "audit usage",
        f"audit show {memory_id}",
        f"audit replay {memory_id} --as-of 2999-01-01",
        f"audit export {tmp_path / 'export'}",
        f"backup {tmp_path / 'backup'}",
        "list",
        "search tea --user ann",
        "search tea --messages --user ann",
        "context tea --user ann",
        "conversations --user ann",
        "conversations monday --user ann",
        "export ann",
        "forget --containing tea --user ann",
        "undo --conversation monday --user ann",
    ]
    unrecorded = []
    for command in commands:
        before = count_reads(data)
        assert run(*command.split()).code == 0, command
        if count_reads(data) == before:
            unrecorded.append(command)
    assert unrecorded == []


def test_reading_the_usage_log_adds_a_record_for_each_tenant_shown(run, data, memory_id):
    with Memory(data, tenant="bolt", settings={"usage": "queries"}) as memory:
        memory.add("Bob likes rum.", user="bob")
        assert run("audit", "show", memory_id).code == 0
        assert run("people", "show", "bob", "--tenant", "bolt").code == 0
        assert "which tea" in run("audit", "usage", "--limit", "20000").out
        records = map(json.loads, run("audit", "usage", "--json").out.splitlines())
    assert {record["tenant"]: record["found"] for record in records if not record["scope"]} == {"acme": 2, "bolt": 1}


def test_a_read_that_finds_nothing_records_no_user_name(run, data, memory_id):
    del memory_id
    before = count_reads(data)
    assert run("audit", "show", "--user", "erased", "--agent", "assistant").code == 1
    assert run("audit", "usage", "--user", "erased").code == 1
    assert count_reads(data) == before


def test_a_period_may_extend_beyond_the_range_of_datetime(run, memory_id):
    first, last = "0001-01-01T00:00:00+05:00", "9999-12-31T23:59:59-05:00"
    assert "which tea" in run("audit", "usage", "--since", first, "--until", last).out
    assert "likes tea" in run("audit", "replay", memory_id, "--as-of", last).out

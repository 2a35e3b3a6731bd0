"""`mnemolog log show`: selecting a stream by name or id, the newest facts, and erased facts."""

from __future__ import annotations

import json
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from mnemolog import Memory
from tests.support.command_line import Run, begin, bring, facts, made
from tests.support.sample_commands import add_memory, delete_memory, update_memory

pytestmark = pytest.mark.unit


def test_a_stream_can_be_selected_by_its_id_alone(run: Run, data: Path) -> None:
    begin(data)
    assert run("log", "show") == (0, "", "the log is empty\n")
    bring(data, add_memory("likes tea"))
    run("clients", "create", "--tenant", "acme")
    memory = facts(data)[0].headers["ce_subject"]
    bring(data, add_memory("another"))
    bring(data, update_memory(memory, content="likes coffee"))
    run("clients", "create", "--tenant", "acme")
    said = run("log", "show", memory)
    first, second = said.out.splitlines()
    assert f"acme/memory/{memory}@0  memory-added  by client/sb" in first
    assert "likes tea" in first
    assert f"acme/memory/{memory}@1  memory-updated" in second
    assert run("log", "show", f"acme/memory/{memory}") == said
    told = [json.loads(line) for line in run("log", "show", memory, "--json").out.splitlines()]
    assert [row["value"]["body"]["content"] for row in told] == ["likes tea", "likes coffee"]
    assert [row["key"] for row in told] == [f"acme/memory/{memory}@{n}" for n in (0, 1)]
    assert told[0].keys() == {"offset", "key", "headers", "value"}
    assert run("log", "show", memory[1:]) == (1, "", "there is no such fact yet\n")


def test_the_newest_facts_are_shown_oldest_first(run: Run) -> None:
    ids = [made(run("clients", "create", "--tenant", "acme", "--json"))["id"] for _ in range(3)]
    run("clients", "create", "--tenant", "acme", "--id", ids[0])  # rejected, which leaves a control record
    lines = run("log", "show", "--limit", "2").out.splitlines()
    assert [identifier in line for identifier, line in zip(ids[1:], lines, strict=True)] == [True, True]
    assert len(run("log", "show").out.splitlines()) == 3


def test_follow_mode_shows_facts_written_during_the_initial_output(run, data, monkeypatch):
    def add(text):
        with Memory(data, model="hashing") as memory:
            memory.add(text, user="ann")

    add("likes tea")
    batches = []

    def print_slowly(records, **_):
        batches.append(b"".join(record.value for record in records))
        if len(batches) > 1:
            raise KeyboardInterrupt
        with ThreadPoolExecutor(1) as writer:
            writer.submit(add, "likes coffee").result()

    monkeypatch.setattr("mnemolog.cli.log._print_records", print_slowly)
    run("log", "show", "--follow")

    assert [(b"likes tea" in batch, b"likes coffee" in batch) for batch in batches] == [(True, False), (False, True)]


def test_the_newest_facts_are_found_even_if_they_need_several_reads(run: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("mnemolog.domain.values.records.READ_BYTES", 1)
    ids = [made(run("clients", "create", "--tenant", "acme", "--json"))["id"] for _ in range(3)]
    lines = run("log", "show", "--limit", "2").out.splitlines()
    assert [identifier in line for identifier, line in zip(ids[1:], lines, strict=True)] == [True, True]


def test_erased_facts_are_shown_as_erased(run: Run, data: Path) -> None:
    bring(data, add_memory("a secret text"))
    run("clients", "create", "--tenant", "acme")
    memory = facts(data)[0].headers["ce_subject"]
    bring(data, delete_memory(memory))
    run("clients", "create", "--tenant", "acme")
    (line,) = run("log", "show", memory).out.splitlines()
    assert f"acme/memory/{memory}@1  erased" in line
    everything = run("log", "show").out
    assert f"acme/memory/{memory}@0  (erased: only this null record is left)" in everything
    assert "a secret text" not in everything
    nulls = [row for row in map(json.loads, run("log", "show", "--json").out.splitlines()) if row["value"] is None]
    assert [(row["key"], row["headers"]) for row in nulls] == [(f"acme/memory/{memory}@0", {})]

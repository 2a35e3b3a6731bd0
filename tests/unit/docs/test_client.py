"""Tests for the documented examples of importing data and of opening `Memory` at module level."""

from __future__ import annotations

import asyncio
import runpy
from pathlib import Path

import pytest

from mnemolog import Memory
from tests.support.examples import read_programs

pytestmark = pytest.mark.unit
ROOT = Path(__file__).parents[3]


def test_a_web_application_can_open_its_memory_before_its_event_loop_starts(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("MNEMOLOG_MODEL", "hashing")
    programs = read_programs("operate/folder.md")
    [program] = [program for program in programs if "AsyncMemory" in program]
    exec(program, application := {})  # noqa: S102 -- from our docs
    asyncio.run(application["memory"].add("Ann drinks tea.", user="ann"))
    asyncio.run(application["memory"].close())
    with Memory(tmp_path / "memory") as memory:
        assert [entry.text for entry in memory.list(user="ann")] == ["Ann drinks tea."]


def test_the_import_example_can_be_run_twice(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys) -> None:
    monkeypatch.setenv("MNEMOLOG_MODEL", "hashing")
    monkeypatch.chdir(ROOT / "examples")
    main = runpy.run_path("import_conversations.py")["main"]

    def run_example():
        assert main(["conversations.json", "--user", "ann", "--memory", str(tmp_path / "data")]) == 0
        return capsys.readouterr().out.splitlines()

    first, second = run_example(), run_example()
    assert first[0] == "2 conversations, 5 messages, 5 new"
    assert second == ["2 conversations, 5 messages, 0 new", *first[1:]]
    assert len(first) == 2

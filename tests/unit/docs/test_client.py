"""`docs/client.md`: each program on the page runs, one after another, and prints what the page says."""

from __future__ import annotations

import asyncio
import re
import runpy
from pathlib import Path

import pytest

from mnemolog import Memory

pytestmark = pytest.mark.unit
PAGE = Path(__file__).parents[3] / "docs" / "client.md"


def test_every_program_of_the_page_runs(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """In an empty folder, as a reader would try them; what names a server is only read."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("MNEMOLOG_MODEL", "hashing")
    page = PAGE.read_text("utf-8")
    for program, shown in re.findall(r"```python\n(.*?)```\n(?:\n```text\n(.*?)```)?", page, re.DOTALL):
        code = compile(program, str(PAGE), "exec")
        if "http://" not in program:
            exec(code, {"__name__": "__main__"})  # noqa: S102 -- the page's own
            assert capsys.readouterr().out == shown, program


def test_the_memory_of_a_web_application_is_opened_before_its_loop(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("MNEMOLOG_MODEL", "hashing")
    programs = re.findall(r"```python\n(.*?)```", PAGE.with_name("folders.md").read_text("utf-8"), re.DOTALL)
    [program] = [program for program in programs if "AsyncMemory" in program]
    exec(program, application := {})  # noqa: S102 -- the page's own
    asyncio.run(application["memory"].add("Ann drinks tea.", user="ann"))
    asyncio.run(application["memory"].close())
    with Memory(tmp_path / "memory") as memory:
        assert [entry.text for entry in memory.list(user="ann")] == ["Ann drinks tea."]


def test_the_example_of_an_import_runs_twice(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys) -> None:
    """The second time nothing is new, and the same is found."""
    monkeypatch.setenv("MNEMOLOG_MODEL", "hashing")
    monkeypatch.chdir(PAGE.parents[1] / "examples")
    main = runpy.run_path("import_conversations.py")["main"]

    def run_example():
        assert main(["conversations.json", "--user", "ann", "--memory", str(tmp_path / "data")]) == 0
        return capsys.readouterr().out.splitlines()

    first, second = run_example(), run_example()
    assert first[0] == "2 conversations, 5 messages, 5 new"
    assert second == ["2 conversations, 5 messages, 0 new", *first[1:]]
    assert len(first) == 2

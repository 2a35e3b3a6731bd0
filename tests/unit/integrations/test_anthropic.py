"""Tests for writing, viewing, editing, renaming and deleting files with Claude's memory tool."""

from __future__ import annotations

import random
from collections.abc import Iterator
from pathlib import Path

import pytest

pytest.importorskip("anthropic.lib.tools", reason="pip install '.[anthropic]'")

from anthropic.lib.tools import ToolError
from anthropic.tools.memory import BetaLocalFilesystemMemoryTool

from mnemolog.client import Memory
from mnemolog.integrations.anthropic import MnemologMemoryTool
from tests.support.lossy_memory import losing_answers

pytestmark = pytest.mark.unit
TEA = "/memories/ann/tea.md"


@pytest.fixture
def tool(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[MnemologMemoryTool]:
    monkeypatch.setenv("MNEMOLOG_MODEL", "hashing")
    found = MnemologMemoryTool(tmp_path / "data", user="ann")
    found.call({"command": "create", "path": TEA, "file_text": "Ann likes tea.\nOolong.\n"})
    yield found
    found.close()


def test_a_file_is_stored_as_a_memory_with_a_version_history(tool: MnemologMemoryTool, tmp_path: Path) -> None:
    tool.call({"command": "str_replace", "path": TEA, "old_str": "Oolong", "new_str": "Sencha"})
    tool.call({"command": "insert", "path": TEA, "insert_line": 1, "insert_text": "Hot."})
    with Memory(tmp_path / "data") as memory:
        (hit,) = memory.search("sencha", user="ann")
        assert (hit.key, hit.text) == (TEA, "Ann likes tea.\nHot.\nSencha.\n")
        assert len(memory.history(hit.id)) == 3
    assert str(tool.call({"command": "view", "path": TEA, "view_range": [2, 3]})).splitlines()[1:] == [
        "     2\tHot.",
        "     3\tSencha.",
    ]


def test_directories_are_listed_renamed_and_deleted(tool: MnemologMemoryTool) -> None:
    tool.call({"command": "create", "path": "/memories/a/b/c.md", "file_text": ""})
    shown = str(tool.call({"command": "view", "path": "/memories"}))
    assert shown.splitlines()[1:] == [
        "23B\t/memories",
        "0B\t/memories/a/",
        "0B\t/memories/a/b/",
        "23B\t/memories/ann/",
        f"23B\t{TEA}",
    ]
    with pytest.raises(ToolError, match="is a file, not a directory"):
        tool.call({"command": "rename", "old_path": "/memories/a", "new_path": f"{TEA}/a"})
    tool.call({"command": "rename", "old_path": "/memories/a", "new_path": "/memories/z"})
    assert str(tool.call({"command": "view", "path": "/memories/z/b/c.md"})).endswith("     1\t")
    tool.call({"command": "delete", "path": "/memories/z"})
    assert "/z" not in str(tool.call({"command": "view", "path": "/memories"}))
    tool.clear_all_memory()
    assert TEA not in str(tool.call({"command": "view", "path": "/memories"}))


REFUSED = [
    ({"command": "create", "path": TEA, "file_text": "x"}, "already exists"),
    ({"command": "create", "path": "/memories/ann", "file_text": "x"}, "already exists"),
    ({"command": "create", "path": f"{TEA}/a/x", "file_text": "x"}, "is a file, not a directory"),
    ({"command": "view", "path": "/etc/passwd"}, "must start with /memories"),
    ({"command": "view", "path": "/memories/../etc"}, "must start with /memories"),
    ({"command": "view", "path": "/memoriesque"}, "must start with /memories"),
    ({"command": "view", "path": "/memories/none"}, "does not exist"),
    ({"command": "delete", "path": "/memories/none"}, "does not exist"),
    ({"command": "delete", "path": "/memories"}, "itself cannot be deleted"),
    ({"command": "insert", "path": TEA, "insert_line": 3, "insert_text": "x"}, r"\[0, 2\]"),
    ({"command": "str_replace", "path": TEA, "old_str": "coffee", "new_str": "x"}, "did not appear verbatim"),
    ({"command": "str_replace", "path": TEA, "old_str": "l", "new_str": "x"}, "in lines: 1, 2"),
    ({"command": "rename", "old_path": "/memories/ann", "new_path": "/memories/ann/x"}, "cannot become"),
]


def test_an_invalid_command_raises_a_tool_error_and_changes_nothing(tool: MnemologMemoryTool) -> None:
    for wrong, said in REFUSED:
        with pytest.raises(ToolError, match=said):
            tool.call(wrong)
        assert "Oolong" in str(tool.call({"command": "view", "path": TEA})), wrong


def test_an_edit_after_a_concurrent_write_is_rejected(
    tool: MnemologMemoryTool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with Memory(tmp_path / "data") as memory:
        inner = tool._tool
        read = inner._find_file

        async def late(path: str) -> object:
            found = await read(path)
            memory.add("Ann likes coffee.", user="ann", key=TEA)
            return found

        monkeypatch.setattr(inner, "_find_file", late)
        with pytest.raises(ToolError, match="has changed since"):
            tool.call({"command": "insert", "path": TEA, "insert_line": 0, "insert_text": "x"})
        assert [one.text for one in memory.list(user="ann")] == ["Ann likes coffee."]


def test_random_commands_give_the_same_results_as_the_sdks_own_tool(tool, tmp_path):
    rng, theirs = random.Random(2), BetaLocalFilesystemMemoryTool(str(tmp_path / "files"))
    paths = ["/memories/a.md", "/memories/d/b.md", "/memories/d/e/ü c.md"]
    texts = ["", " ", "aaa", "one\ntwo\n", "one\r\ntwo", "\n\n", "(an empty file)", "x\u2028y\n\n"]

    def run(which, command):
        try:
            answer = which.call(command)
        except ToolError:
            return "refused"
        return "edited" if command["command"] == "str_replace" else answer

    with losing_answers(tmp_path / "data") as lossy:
        ours = MnemologMemoryTool(lossy, user="bob")
        for _ in range(120):
            path, text = rng.choice(paths), rng.choice(texts)
            command = rng.choice(
                [
                    *[{"command": "create", "path": path, "file_text": text}] * 2,
                    {"command": "insert", "path": path, "insert_line": rng.randrange(3), "insert_text": text},
                    {"command": "str_replace", "path": path, "old_str": rng.choice(["aa", "e", ""]), "new_str": text},
                    {"command": "view", "path": path, "view_range": rng.choice([[2, -1], [0, 1], [1], [5, 9]])},
                    {"command": "rename", "old_path": path, "new_path": rng.choice(paths)},
                    {"command": "delete", "path": path},
                ]
            )
            for one in (command, {"command": "view", "path": path}):
                assert run(ours, one) == run(theirs, one), command


def test_a_file_that_changed_since_it_was_viewed_must_be_viewed_again(tool, tmp_path):
    edits = [
        {"command": "insert", "path": TEA, "insert_line": 1, "insert_text": "x"},
        {"command": "str_replace", "path": TEA, "old_str": "Nuts", "new_str": "x"},
        {"command": "delete", "path": TEA},
    ]
    with Memory(tmp_path / "data") as memory:
        entry = memory.add("Nuts.", user="ann", key=TEA, metadata={"empty": True, "checked": True})
        for edit in edits:
            with pytest.raises(ToolError, match="view it"):
                tool.call(edit)
        tool.call({"command": "view", "path": TEA})
        tool.call(edits[0])
        entry = memory.get(entry.id)
        assert (entry.text, entry.metadata) == ("Nuts.\nx\n", {"checked": True})


def test_a_long_view_is_truncated_with_instructions_to_continue(tool):
    log = {"path": "/memories/log.md"}
    tool.call({"command": "create", **log, "file_text": "\n".join(map(str, range(1, 5_001)))})
    view = tool.call({"command": "view", **log})
    assert len(view) < 16_200
    assert "5000 lines; use view_range" in view
    assert tool.call({"command": "view", **log, "view_range": [4_990, -1]}).endswith("5000\t5000")


def test_rename_and_delete_only_retire_memories_in_retire_mode(tool, tmp_path):
    careful = MnemologMemoryTool(tmp_path / "data", user="ann", retire=True)
    careful.call({"command": "rename", "old_path": TEA, "new_path": "/memories/new.md"})
    careful.call({"command": "delete", "path": "/memories/new.md"})
    careful.close()
    with Memory(tmp_path / "data") as memory:
        assert {entry.key for entry in memory.list(user="ann", retired=True)} == {TEA, "/memories/new.md"}

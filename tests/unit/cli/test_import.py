"""`mnemolog import` loads chats and memories from other systems, and can be repeated."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from mnemolog.cli.main import main
from mnemolog.client import Memory

pytestmark = pytest.mark.unit


@pytest.fixture(autouse=True)
def _quick(monkeypatch: pytest.MonkeyPatch) -> None:
    """Use a model that loads instantly, and no server."""
    monkeypatch.setenv("MNEMOLOG_MODEL", "hashing")
    monkeypatch.delenv("MNEMOLOG_URL", raising=False)


def test_importing_a_longer_export_adds_only_the_new_messages(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    file, data = tmp_path / "chat.jsonl", tmp_path / "data"
    said = [{"role": "user", "content": "hi", "created_at": f"2024-05-01T08:00:0{n}Z"} for n in range(3)]

    def imported(*lines: dict[str, str], more: tuple[str, ...] = ()) -> dict[str, int]:
        file.write_text("\n".join(json.dumps(line) for line in lines), "utf-8")
        assert main(["import", str(file), "--user", "ann", "--data", str(data), "--json", *more]) == 0
        found: dict[str, int] = json.loads(capsys.readouterr().out)
        return found

    assert imported(*said[:2], more=("--dry-run",))["new_messages"] == 2
    assert not data.exists()
    assert imported(*said[:2])["new_messages"] == 2
    assert imported(*said, more=("--dry-run",))["new_messages"] == 1
    assert imported(*said)["new_messages"] == 1
    assert imported(*said)["new_messages"] == 0
    with Memory(data) as memory:
        messages = memory.conversation("chat", user="ann").messages()
    assert [message.created.second for message in messages] == [0, 1, 2]
    assert {message.created.year for message in messages} == {2024}


def test_a_second_import_updates_changed_memories_without_duplicates(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    file, data = tmp_path / "mem0.json", tmp_path / "data"
    for text, new in (("likes tea", 2), ("likes coffee", 1), ("likes coffee", 0)):
        rows = [{"id": "1", "memory": text, "user_id": "ann"}, {"id": "2", "memory": "is tall", "user_id": "bob"}]
        file.write_text(json.dumps({"results": rows}), "utf-8")
        assert main(["import", str(file), "--data", str(data)]) == 0
        assert f"2 memories: {new} added" in capsys.readouterr().out
    with Memory(data) as memory:
        assert [(entry.text, entry.version) for entry in memory.list(user="ann")] == [("likes coffee", 2)]
        assert [entry.text for entry in memory.list(user="bob")] == ["is tall"]


@pytest.mark.parametrize(
    ("text", "options", "named"),
    [
        ('{"role": "user", "content": "x"}', (), "--user"),
        ('{"name": "no export"}', ("--user", "ann"), "ChatGPT"),
        ('\n{"role": ', ("--user", "ann"), "line 2"),
        (None, ("--user", "ann"), "cannot be read"),
    ],
)
def test_guarantee_10_the_import_error_names_the_unreadable_input(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], text: str | None, options: tuple[str, ...], named: str
) -> None:
    file = tmp_path / "x.jsonl"
    if text is not None:
        file.write_text(text, "utf-8")
    assert main(["import", str(file), "--data", str(tmp_path / "data"), *options]) == 1
    assert named in capsys.readouterr().err
    assert not (tmp_path / "data").exists()

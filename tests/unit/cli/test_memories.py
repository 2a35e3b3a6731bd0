"""The behaviour that `mnemolog add`, `search`, `list` and `context` add to the client."""

import json

import pytest

from mnemolog import Memory
from mnemolog.cli.main import main

pytestmark = pytest.mark.unit


@pytest.fixture
def shell(tmp_path, capsys, monkeypatch):
    monkeypatch.setenv("MNEMOLOG_MODEL", "hashing")

    def run(*arguments, code=0):
        assert main([*arguments, "--data", str(tmp_path / "data")]) == code
        return capsys.readouterr()[bool(code)]

    return run


def test_added_memories_are_found_and_printed_as_plain_text(shell, tmp_path):
    with Memory(tmp_path / "data") as memory:
        memory.conversation("chat", user="ann").add("user", "My daughter likes tea")
        identifier = shell("add", "Green tea\n\x1b[2J", "--user", "ann", "--metadata", '{"n": 1}').strip()
        assert json.loads(shell("add", "Coffee", "--json"))["user"] == "local"
        assert shell("search", "tea", "--user", "ann").split("\t")[::2] == [identifier, "Green tea\\n\\u001b[2J\n"]
        assert "user: My daughter" in shell("search", "daughter", "--messages", "--user", "ann")
        assert [one["id"] for one in json.loads(shell("list", "--where", '{"n": 1}', "--json"))] == [identifier]
        assert [shell("list", *more).count("\n") for more in ([], ["--limit", "1"])] == [2, 1]
        context = shell("context", "tea", "--user", "ann")
        assert ["Green tea" in context, "My daughter" in context, "\x1b" in context] == [True, True, False]
        assert len(json.loads(shell("context", "tea", "--user", "ann", "--json"))["items"]) == 2


def test_a_bare_date_and_a_midnight_timestamp_both_use_the_local_time_zone(shell, tmp_path):
    with Memory(tmp_path / "data") as memory:
        memory.conversation("gym", user="ann").add("user", "My locker is 77.", created="2026-05-05T05:00+09:00")
        command = ("context", "locker", "--user", "ann", "--now", "2026-05-06T12:00[Asia/Seoul]", "--since")
        found = ["77" in shell(*command, since) for since in ("2026-05-05", "2026-05-05T00:00", "2026-05-05T00:00Z")]
    assert found == [True, True, False]


def test_reading_a_mistyped_folder_does_not_create_it(shell, tmp_path):
    assert "--data" in shell("list", code=1)
    assert not (tmp_path / "data").exists()

"""`mnemolog events`."""

import json

import pytest

from mnemolog import Memory
from mnemolog.cli import events
from mnemolog.cli.main import main
from mnemolog.service.spaces import event_pages

pytestmark = pytest.mark.unit


@pytest.fixture(scope="module")
def folder(tmp_path_factory):
    path = tmp_path_factory.mktemp("events")
    with Memory(path, model="hashing") as memory:
        memory.session("run", user="ida").add_many({"type": "call", "body": {"ok": n % 4 > 0}} for n in range(12))
        memory.session("other", user="bo", agent="shop").add("note\x1b[2J", {"text": "a\tb\n" + "x" * 999})
    return path


@pytest.fixture
def shell(folder, capsys, monkeypatch):
    monkeypatch.setenv("MNEMOLOG_MODEL", "hashing")
    monkeypatch.setattr(event_pages, "_MAX_SCANNED", 3)

    def run(*arguments, code=0):
        assert main(["events", *arguments, "--data", str(folder)]) == code
        return capsys.readouterr()

    return run


def test_json_lines_follow_the_filters_across_pages(shell):
    def list_sequences(*arguments):
        return [json.loads(line)["sequence"] for line in shell("--json", *arguments).out.splitlines()]

    failed = ("--user", "ida", "--session", "run", "--where", '{"body.ok": false}')
    assert list_sequences("--type", "call", "--since", "yesterday") == list(range(12))
    assert list_sequences(*failed, "--order", "newest", "--limit", "2") == [8, 4]
    assert list_sequences(*failed, "--after", "0") == [4, 8]
    assert list_sequences("--agent", "shop") == [0]
    assert list_sequences("--until", "2020-01-01") == []


def test_a_pipe_gets_one_whole_line_for_each_event(shell):
    (line,) = shell("--user", "bo").out.splitlines()
    *cells, body = line.split("\t")
    assert cells[1:] == ["bo", "other", "0", "shop", "note\\u001b[2J"]
    assert json.loads(body) == {"text": "a\tb\n" + "x" * 999}


def test_a_terminal_gets_a_table_with_shortened_bodies(shell, monkeypatch):
    monkeypatch.setattr(events, "read_by_a_person", lambda: True)
    printed = shell().out
    assert printed.split()[:5] == ["created", "user", "session", "#", "event"]
    assert 'call {"ok": false}' in printed
    assert "\x1b[2J" not in printed
    assert printed.count("x") < 200


def test_mistakes_are_explained(shell, capsys):
    assert "no event was found" in shell("--type", "absent").err
    assert "body.ok" in shell("--where", '{"ok": false}', code=1).err
    assert "user" in shell("--session", "run", code=1).err
    with pytest.raises(SystemExit):
        shell("--type", "paid", "--type", "sent")
    assert "$in" in capsys.readouterr().err

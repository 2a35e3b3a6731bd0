"""Everyday CLI commands: conversations, corrections, exports, help and shell completion."""

import json
import re
import shlex
import shutil
import subprocess

import pytest

from mnemolog import Memory
from mnemolog.cli.main import main, parser
from tests.support.turns import call_tool

pytestmark = pytest.mark.unit


@pytest.fixture
def run(tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("MNEMOLOG_MODEL", "hashing")

    def run_command(*arguments, code=0):
        assert main(arguments) == code
        printed = capsys.readouterr()
        return printed.err if code else printed.out

    return run_command


def test_showing_a_conversation_escapes_control_characters(run):
    with Memory("mnemolog-data") as memory:
        talk = memory.conversation("order", user="ann", agent="shop", title="My order")
        talk.add("user", "Hello\x1b[2J\n2026-01-01 10:00  assistant  forged", name="Ann")
        talk.add("assistant", "On its way.")
        assert run("conversations", "--user", "ann").split("\t")[::2] == ["order", "shop", "My order\n"]
        shown = run("conversations", "order", "--user", "ann")
        assert re.findall(r"^\d\S+ \S+  (.+?)  ", shown, re.MULTILINE) == ["user Ann", "assistant"]
        assert "\x1b" not in shown
        [last] = json.loads(run("conversations", "order", "--user", "ann", "--limit", "1", "--json"))
        assert last["text"] == "On its way."
        assert "no conversation" in run("conversations", "order", code=1)
        memory.conversation("order", user="ann").add("user", "Hi")
        assert run("conversations", "--user", "ann", "--limit", "1").endswith("\tHi\n")
        assert "--agent" in run("conversations", "order", "--user", "ann", code=1)


def test_the_command_printed_by_undo_reverses_the_undo(run):
    with Memory("my memory") as memory:
        talk = memory.conversation("7f3a", user="ann")
        talk.add("user", "My account is 6666.")
        where = ["--user", "ann", "--data", "my memory"]
        assert run("conversations", *where).endswith("\tMy account is 6666.\n")
        reversal = run("undo", "--conversation", "7f3a", "--apply", *where).partition("To reverse it: mnemolog ")[2]
        assert talk.messages(withdrawn=False) == []
        run(*shlex.split(reversal))
        assert len(talk.messages(withdrawn=False)) == 1


@pytest.mark.parametrize("key", [[], ["--key", "audit.key"]])
def test_requesting_a_receipt_without_a_key_fails_before_anything_is_erased(run, key):
    run("add", "Ann likes tea.", "--user", "ann")
    assert "mnemolog audit sign" in run("people", "erase", "ann", "--receipt", "receipt.json", *key, code=2)
    assert "Ann likes tea." in run("audit", "show", "--user", "ann")
    assert run("people", "erase", "ann").startswith("erased: the data of 1 agent (")


def test_a_corrected_memory_is_exported_and_imported_with_its_history(run, tmp_path):
    with Memory("mnemolog-data") as memory, Memory("new") as new:
        identifier = memory.add("Ann likes tea.", user="ann").id
        assert "nothing to change" in run("update", identifier, code=2)
        assert run("update", identifier, "Ann likes café\x9b.", "--pinned").startswith(identifier)
        assert "version 2" in run("update", identifier, "Late.", "--expected", "1", code=1)
        (tmp_path / "ann.json").write_text(run("export", "ann"), "utf-8")
        (tmp_path / "list.json").write_text(run("list", "--json"), "utf-8")
        assert run("import", "ann.json", "--data", "new") == "1 memory: 1 added\n"
        assert run("import", "list.json", "--data", "new") == "1 memory: 0 added\n"
        run("import", "list.json", "--data", "new", "--user", "anna")
        [entry], [copy] = new.list(user="ann", pinned=True), new.list(user="anna", pinned=True)
        assert [version.text for version in new.history(entry.id)] == ["Ann likes tea.", "Ann likes café\x9b."]
        assert copy.text == entry.text


def test_the_help_lists_each_command_in_exactly_one_group():
    top = parser(["--help"])
    commands = top.format_help().partition("A first session")[0]
    assert "others:" not in commands
    listed = re.findall(r"^    ([a-z]+)\b", commands, re.MULTILINE)
    assert sorted(listed) == sorted(top._subparsers._group_actions[0].choices)


@pytest.mark.skipif(not shutil.which("bash"), reason="needs bash")
def test_bash_completes_commands_and_their_options(run, tmp_path):
    script = run("completion", "bash")
    (tmp_path / "script").write_text(script)
    function = re.search(r"^complete .*-F (\S+)", script, re.MULTILINE)[1]
    for words, expected in (("conv", "conversations"), ("people erase --rec", "--receipt")):
        press_tab = f"COMP_WORDS=(mnemolog {words}); COMP_CWORD={len(words.split())}; {function}"
        command = [shutil.which("bash"), "--norc", "-c", f'source ./script; {press_tab}; echo "${{COMPREPLY[@]}}"']
        assert subprocess.run(command, capture_output=True, text=True, check=True).stdout.split() == [expected]


def test_an_empty_result_without_a_user_option_prints_a_hint(run, capsys):
    with Memory("mnemolog-data") as memory:
        memory.add("Ann likes tea.", user="ann")
        memory.conversation("monday", user="ann").add("user", "I like tea.")
        for command in ("conversations", "context tea", "search tea", "forget --containing tea"):
            main(command.split())
            assert "specify the user with --user" in capsys.readouterr().err, command
            assert main([*command.split(), "--user", "ann"]) == 0
            assert "--user" not in capsys.readouterr().err, command
        assert run("conversations", "--json") == "[]\n"
        assert "as in `mnemolog export ann`" in run("export", code=1)


def test_search_and_list_print_a_hint_if_the_user_has_only_messages(tmp_path, monkeypatch, capsys):
    monkeypatch.setenv("MNEMOLOG_MODEL", "hashing")

    def read_hint(command):
        assert main([*command.split(), "--data", str(tmp_path)]) == 0
        return capsys.readouterr().err

    with Memory(tmp_path) as memory:
        memory.conversation("monday", user="ann").add("user", "My daughter is called Mia.")
        assert "--messages" in read_hint("search daughter --user ann")
        assert "`mnemolog conversations`" in read_hint("list --user ann")
        assert "`mnemolog conversations --user NAME`" in read_hint("list")
        assert read_hint("search daughter --user bob") == read_hint("list --user bob") == ""

        memory.add("Has a daughter.", user="ann")
        assert "messages" not in read_hint("search daughter --user ann") + read_hint("list --user ann")


def test_search_suggests_the_messages_option_if_no_hit_matches_the_query(run, capsys):
    with Memory("mnemolog-data") as memory:
        for user in ("ann", "bob"):
            memory.add("The daughter is allergic to peanuts.", user=user)
        memory.conversation("monday", user="ann").add("user", "My daughter is called Mia.")

        assert main(["search", "daughter Mia", "--user", "ann", "--json"]) == 0
        printed = capsys.readouterr()
        assert len(json.loads(printed.out)) == 1
        assert "--messages" in printed.err

        assert main(["search", "daughter Mia", "--user", "bob"]) == 0
        assert "--messages" not in capsys.readouterr().err  # Bob has none.


def test_only_the_command_that_creates_a_folder_announces_it(run, capsys, tmp_path):
    assert main(["add", "Likes tea."]) == 0
    assert f"created a new data folder in {tmp_path / 'mnemolog-data'}" in capsys.readouterr().err

    assert main(["add", "Likes cake."]) == 0
    assert "data folder" not in capsys.readouterr().err


def test_usage_errors_suggest_the_intended_option_or_command(run):
    assert "`mnemolog people erase 'Ann B' --dry-run`" in run("forget", "--user", "Ann B", code=1)
    assert "--about cannot be combined" in run("forget", "--about", "x", "--containing", "y", code=1)
    assert "--conversation NAME" in run("undo", "--user", "ann", code=1)


def test_an_undo_prints_the_tool_calls_that_it_cannot_reverse(run):
    with Memory("mnemolog-data") as memory:
        memory.conversation("shop", user="ann").begin_turn("Refund it.").finish(call_tool("c1", euros=410))

    calls = run("undo", "--conversation", "shop", "--user", "ann").partition("which an undo cannot reverse: 1\n")[2]
    assert 'ann/shop: track({"euros": 410})' in calls

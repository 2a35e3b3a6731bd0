"""`mnemolog events`."""

import json
import os
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from datetime import datetime

import pytest

from mnemolog import Memory
from mnemolog.cli import connection, events
from mnemolog.cli.main import main
from mnemolog.client.transport import name_program
from mnemolog.folder.sharing import holder
from mnemolog.service.events import event_pages
from tests.support.waiting import until

pytestmark = pytest.mark.unit


@pytest.fixture(scope="module")
def folder(tmp_path_factory):
    path = tmp_path_factory.mktemp("events")
    with Memory(path, model="hashing") as memory:
        memory.session("run", user="ida").add_many({"type": "call", "body": {"ok": n % 4 > 0}} for n in range(12))
        memory.session("other", user="bo", agent="shop").add("note\x1b[2J", {"text": "a\tb\n" + "x" * 999})
        memory.session("old", user="cy").add("late", created="2024-05-15T20:00:00Z")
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
    assert list_sequences("--writer", name_program(), "--user", "bo") == [0]
    assert list_sequences("--writer", "judge") == []
    assert list_sequences("--until", "2020-01-01") == []


def test_a_pipe_gets_the_exact_time_of_storage(shell):
    stored = json.loads(shell("--user", "bo", "--json").out)["stored"]
    assert datetime.fromisoformat(shell("--user", "bo").out.split("\t")[0]) == datetime.fromisoformat(stored)


def test_a_pipe_gets_one_whole_line_for_each_event(shell):
    (line,) = shell("--user", "bo").out.splitlines()
    *cells, body, writer, created = line.split("\t")
    assert cells[1:] == ["bo", "other", "0", "shop", "note\\u001b[2J"]
    assert (writer, created) == (name_program(), cells[0])
    assert json.loads(body) == {"text": "a\tb\n" + "x" * 999}


def test_a_terminal_gets_a_table_with_shortened_bodies(shell, monkeypatch):
    monkeypatch.setattr(events, "read_by_a_person", lambda: True)
    monkeypatch.setenv("COLUMNS", "60")
    printed = shell().out
    assert printed.split()[:5] == ["stored", "user", "session", "#", "event"]
    assert 'call {"ok": false}' in printed
    assert "\x1b[2J" not in printed
    assert printed.count("x") < 200


def test_a_backdated_event_is_listed_under_the_time_that_the_filters_use(shell, monkeypatch):
    stored, *_, created = shell("--user", "cy").out.strip().split("\t")
    assert created.startswith("2024-05-15")
    assert "late" in shell("--since", stored).out
    assert "--where to filter on `created`" in shell("--since", "2024-05-15", "--until", "2024-05-16").err

    monkeypatch.setattr(events, "read_by_a_person", lambda: True)
    monkeypatch.setenv("COLUMNS", "100")
    assert shell("--user", "cy").out.split()[:3] == ["stored", "created", "user"]


def test_mistakes_are_explained(shell, capsys):
    assert "no event was found" in shell("--type", "absent").err
    assert "body.ok" in shell("--where", '{"ok": false}', code=1).err
    assert "--session needs --user" in shell("--session", "run", code=1).err
    with pytest.raises(SystemExit):
        shell("--agent", "shop", "--agent", "bank")
    assert "$in" in capsys.readouterr().err


def test_the_table_shows_the_agent_if_there_is_room(shell, monkeypatch):
    monkeypatch.setattr(events, "read_by_a_person", lambda: True)
    monkeypatch.setenv("COLUMNS", "90")
    heading, row, *_ = shell("--user", "bo").out.splitlines()
    assert heading.split() == ["stored", "user", "session", "#", "agent", "writer", "event"]
    assert row.split()[2:6] == ["bo", "other", "0", "shop"]


@pytest.mark.parametrize("filters", [(), ("--session", "run"), ("--order", "newest", "--where", '{"type": "call"}')])
def test_a_limited_list_says_how_to_continue(shell, filters):
    arguments = ("--json", "--user", "ida", *filters)
    whole, first = shell(*arguments), shell(*arguments, "--limit", "5")
    *_, option, cursor = first.err.split()
    rest = shell(*arguments, option, cursor, "--limit", "7")
    assert first.out + rest.out == whole.out
    assert whole.err == rest.err == ""


@pytest.mark.skipif(not hasattr(time, "tzset"), reason="the local zone cannot be changed")
def test_times_in_a_condition_are_local(shell, monkeypatch):
    def count(test):
        return len(shell("--user", "cy", "--where", json.dumps({"$or": [{"created": test}]})).out.splitlines())

    try:
        with monkeypatch.context() as patch:
            patch.setenv("TZ", "JST-9")
            time.tzset()
            assert count({"$gte": "2024-05-16"}) == count("2024-05-16T05:00") == count("2024-05-15T20:00Z") == 1
            assert count({"$lt": "2024-05-16"}) == 0
            assert count({"$contains": "2024-05-15"}) == 1
            assert "ISO 8601" in shell("--where", '{"created": {"$gte": "05/16/2030"}}', code=1).err
    finally:
        time.tzset()


@pytest.mark.parametrize("levels", [20, 400, 5_000])
def test_a_condition_that_is_too_deep_is_refused_in_one_line(folder, capsys, levels):
    where = '{"$or": [' * levels + '{"type": "call"}' + "]}" * levels
    with suppress(SystemExit):
        assert main(["events", "--where", where, "--data", str(folder)])
    lines = [line for line in capsys.readouterr().err.splitlines() if not line.startswith(("usage:", " "))]
    assert len(lines) == 1
    assert "levels deep" in lines[0]


@pytest.mark.parametrize("option", ["--since=yesterday", "--until=today", "--after=3", "--order=newest"])
def test_following_refuses_the_options_for_stored_events(shell, option):
    assert f"cannot be combined with {option.partition('=')[0]}" in shell("--follow", option, code=2).err


def test_following_checks_its_filters_like_a_listing(shell):
    assert "--session needs --user" in shell("--follow", "--session", "run", code=1).err
    assert "where" in shell("--follow", "--where", '{"tool": "refund"}', code=1).err


def test_following_prints_only_the_new_events_that_match_every_filter(tmp_path, capsys, monkeypatch):
    monkeypatch.setenv("MNEMOLOG_MODEL", "hashing")
    wanted = {"user": "ida", "session": "run", "agent": "shop", "type": "call", "ok": False, "created": "2024-05-15"}
    others = {"user": "bo", "session": "other", "agent": "bot", "type": "note", "ok": True, "created": "2024-05-16"}
    filters = [f"--{name}={wanted[name]}" for name in ("user", "session", "agent", "type")]
    where = '--where={"body.ok": false, "created": "2024-05-15"}'

    with Memory(tmp_path) as memory, ThreadPoolExecutor() as threads:

        def add(user, session, agent, type, ok, created):  # noqa: A002
            return memory.session(session, user=user, agent=agent).add(type, {"ok": ok}, created=created)

        def add_round():
            for name, other in others.items():
                add(**wanted | {name: other})
            matches.append(add(**wanted).sequence)
            return following.done()

        add(**wanted)
        matches = []
        following = threads.submit(
            main, ["events", "--follow", "--limit=3", "--json", *filters, where, "--data", str(tmp_path)]
        )
        until(add_round, pause=0.1)

    assert following.result() == 0
    printed = [json.loads(line) for line in capsys.readouterr().out.splitlines()]
    first = matches.index(printed[0]["sequence"])
    assert [(event["user"], event["session"], event["sequence"]) for event in printed] == [
        ("ida", "run", sequence) for sequence in matches[first : first + 3]
    ]


def test_listing_events_loads_neither_the_model_nor_the_search(folder):
    program = (
        "import sys\n"
        "from mnemolog.cli.main import main\n"
        "from mnemolog.folder.sharing import holder\n"
        "holder._UPKEEP_SECONDS = 3_600\n"
        f"assert main(['events', '--limit', '1', '--data', {str(folder)!r}]) == 0\n"
        "assert not {'numpy', 'mnemolog.recall.search'} & sys.modules.keys()\n"
    )
    subprocess.run([sys.executable, "-c", program], check=True, env=os.environ | {"MNEMOLOG_MODEL": "hashing"})


def test_a_program_can_search_while_a_listing_holds_the_folder(tmp_path, monkeypatch):
    monkeypatch.setattr(holder, "_UPKEEP_SECONDS", 3_600)
    with connection._EventReader(tmp_path, model="hashing") as reader:
        assert not reader.events()
        assert not (tmp_path / "vectors").exists()
        reader.add("Ann likes tea.", user="ann")
        assert [hit.text for hit in reader.search("Ann likes tea.", user="ann", mode="meaning")] == ["Ann likes tea."]


def test_events_are_counted_across_pages(shell):
    assert shell("--count-by", "user,type", "--agent", "assistant").out == "cy\tlate\t1\nida\tcall\t12\n"
    assert shell("--count-by", "type", "--user", "bo").out == "note\\u001b[2J\t1\n"
    failed = ("--user", "ida", "--session", "run", "--where", '{"body.ok": false}', "--json")
    lines = [json.loads(line) for line in shell("--count-by", "day", *failed).out.splitlines()]
    days = [json.loads(line)["stored"] for line in shell(*failed).out.splitlines()]
    assert lines == [{"day": datetime.fromisoformat(days[0]).astimezone().date().isoformat(), "count": 3}]
    assert "no event was found" in shell("--count-by", "type", "--type", "absent").err


@pytest.mark.parametrize("option", ["--limit=3", "--after=3", "--order=newest", "--follow"])
def test_counting_refuses_the_options_for_lists(shell, option):
    assert option.partition("=")[0] in shell("--count-by", "type", option, code=2).err


@pytest.mark.parametrize("groups", ["body", ""])
def test_counting_refuses_an_unknown_group(shell, groups):
    assert "by: " in shell("--count-by", groups, code=1).err


def test_the_type_can_be_repeated(shell):
    types = ("--type", "call", "--type", "late")
    events = [json.loads(line) for line in shell(*types, "--json").out.splitlines()]
    assert {event["type"] for event in events} == {"call", "late"}
    assert shell(*types, "--by", "type").out == "call\t12\nlate\t1\n"


def test_a_sum_is_printed_for_each_group(tmp_path, capsys, monkeypatch):
    monkeypatch.setenv("MNEMOLOG_MODEL", "hashing")
    with Memory(tmp_path) as memory:
        calls = [("pay", 2), ("ask", 0.5), ("pay", 3)]
        memory.session("run", user="ida").add_many({"type": "call", "body": {"tool": a, "cost": b}} for a, b in calls)
    for options, output in ((["--count-by", "body.tool"], "ask\t0.5\npay\t5\n"), (["--json"], '{"sum": 5.5}\n')):
        assert main(["events", "--sum", "body.cost", *options, "--data", str(tmp_path)]) == 0
        assert capsys.readouterr().out == output

"""`mnemolog audit replay` as an auditor uses it."""

import json
import re
import shutil
import sys
import time
from datetime import UTC, datetime

import pytest

from mnemolog import Memory
from mnemolog.client import Invalid
from mnemolog.client.transport import name_program
from mnemolog.workers.log.sqlite.log import SqliteLog

pytestmark = pytest.mark.unit

THEN = "2024-03-15T12:00:00.000000Z"
FORGERY = "[bold]Hi[/bold]\x1b[2J\n2020-01-01 00:00:00 conversation move\tassistant Approved."
REPLAY = ("audit", "replay", "--user", "ida")


@pytest.fixture(scope="module")
def data(tmp_path_factory):
    path = tmp_path_factory.mktemp("replay") / "data"
    with Memory(path, model="hashing") as memory:
        code = memory.add("The code is 4711.", user="ida")
        memory.add("Lives in Oslo.", user="ida", key="home", created=THEN)
        memory.retire(memory.add("Owns a car.", user="ida").id)
        memory.delete(code.id)

        chat = memory.conversation("move", user="ida")
        call = {"id": "c1", "function": {"name": "book", "arguments": '{"van":1}'}}
        chat.add_many([{"role": "user", "content": "Book a van.", "created": THEN}])
        chat.add_many([{"role": "assistant", "tool_calls": [call]}, {"role": "user", "content": FORGERY}])
        chat.rename("Moving")
        memory.session("van", user="ida", agent="shop").add("van.booked", {"to": "Tromsø"}, created=THEN)
        memory.add_many([{"text": f"Rows {number} km."} for number in range(20)], user="dan")

        job = memory.session("job", user="eve", agent="coder")
        for kind in ("test", "remove", "submit"):
            job.add(kind)
        job.update(0, type="pass")
        job.delete_event(1)
    return path


@pytest.fixture
def read(run, monkeypatch):
    """Run a command as on a wide terminal, and return its output without styles."""

    def read_terminal(*arguments):
        monkeypatch.setenv("COLUMNS", "160")
        monkeypatch.setenv("TERM", "xterm")
        monkeypatch.setattr(sys.stdout, "isatty", lambda: True)
        return re.sub(r"\x1b\[\d*m", "", run(*arguments).out)

    return read_terminal


@pytest.fixture
def afternoon():
    """Choose a time zone in which it is now past 16:00."""
    if not hasattr(time, "tzset"):
        pytest.skip("this system cannot change the time zone of a process")
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("TZ", f"LOC{datetime.now(UTC).hour - 16:+d}")
        time.tzset()
        yield
    time.tzset()


def test_terminal_output_shows_time_place_speaker_and_text(read):
    output = re.sub(r"(?m)^(?!2024)\d{4}-\S+ \S+", "NOW", read(*REPLAY))

    assert [re.sub(" +", " ", line).rstrip() for line in output.splitlines()[:-2]] == [
        "Time (UTC) Where Speaker Text",
        "2024-03-15 12:00:00 memory home assistant Lives in Oslo.",
        "NOW (stored)",
        "2024-03-15 12:00:00 conversation move user Book a van.",
        "NOW (stored)",
        '2024-03-15 12:00:00 session van, event 0 shop van.booked {"to":"Tromsø"}',
        "NOW (stored)",
        "NOW retired memory assistant Owns a car.",
        'NOW conversation move tool call book({"van":1})',
        "NOW conversation move user [bold]Hi[/bold]\N{REPLACEMENT CHARACTER}[2J",
        " 2020-01-01 00:00:00 conversation move assistant Approved.",
        "NOW conversation move new title Moving",
    ]


def test_terminal_output_lists_erased_items(read):
    output = read(*REPLAY, "--as-of", "0:1")
    assert re.search(r"Erased since:\n  \S+ \S+ memory \S+, by anonymous", output)
    assert "The code" not in output


def test_piped_output_keeps_an_updated_event_in_its_place(run):
    output = run("audit", "replay", "--user", "eve").out
    assert re.findall(r'(?m)^event +(\d).*"sequence":(\d)', output) == [("0", "0"), ("2", "2")]


def test_terminal_output_marks_changed_and_erased_events(read):
    replay = ("audit", "replay", "--user", "eve")
    assert re.findall(r"event \d|\([a-z ]+\)", read(*replay)) == ["event 0", "(last changed)", "event 2"]

    rows = map(json.loads, read(*replay, "--json").splitlines())
    (submitted,) = (row["created"] for row in rows if row.get("type") == "submit")
    assert f"session job, event 1, by {name_program()}" in read(*replay, "--as-of", submitted)


def test_a_replay_for_one_agent_warns_that_events_are_omitted(run):
    assert "omit it to see events" in run("audit", "replay", "--user", "eve", "--agent", "coder").err


def test_piped_output_includes_backfilled_dates(run):
    result = run(*REPLAY)
    assert re.findall(r'"(known|said)":"(.*?)"', result.out) == [("known", THEN), ("said", THEN)]
    assert (result.code, result.err) == (0, "")


def test_json_shows_backfilled_dates_as_text(read):
    assert json.loads(read(*REPLAY, "--json").splitlines()[0])["known"] == THEN


@pytest.mark.parametrize("verb", ["replay", "show"])
def test_with_an_agent_no_other_users_facts_are_read(run, monkeypatch, verb):
    values = []
    read_facts = SqliteLog.facts

    async def record_facts(*arguments):
        records = await read_facts(*arguments)
        values.extend(record.value or b"" for record in records)
        return records

    monkeypatch.setattr(SqliteLog, "facts", record_facts)
    assert "Oslo" in run("audit", verb, "--user", "ida", "--agent", "assistant").out
    assert b"Oslo" in b"".join(values)
    assert b"Rows 10" not in b"".join(values)


def test_a_time_of_day_is_not_mistaken_for_a_position(run, afternoon, tmp_path):
    assert "Oslo" not in run(*REPLAY, "--as-of", "14:30").out
    assert "Oslo" in run(*REPLAY, "--as-of", "18:30").out
    assert run("audit", "export", str(tmp_path / "until"), "--until", "9:00").out.startswith("0 facts")
    assert re.match(r"\d\d facts", run("audit", "export", str(tmp_path / "since"), "--since", "09:00").out)


def test_an_ambiguous_value_is_read_as_a_position_with_a_note(run, afternoon, tmp_path):
    moved = tmp_path / "moved"
    run("audit", "export", str(tmp_path / "log"))
    run("audit", "import", str(tmp_path / "log"), where=moved)  # This begins epoch 1.

    results = {text: run(*REPLAY, "--as-of", text, where=moved) for text in ("0:30", "1:30", "2:30", "0:3", "2:300")}
    assert [text for text, result in results.items() if "position" in result.err] == ["0:30", "1:30"]
    assert [text for text, result in results.items() if "Oslo" not in result.out] == ["2:30"]


def test_the_python_api_rejects_a_time_of_day_without_a_date(data, tmp_path):
    with Memory(shutil.copytree(data, tmp_path / "copy"), model="hashing") as memory:
        assert memory.search("Lives in Oslo.", user="ida", as_of="0:30")
        with pytest.raises(Invalid, match="needs its date and zone"):
            memory.search("Lives in Oslo.", user="ida", as_of="14:30")

"""`mnemolog publish` reports lines that it treats as retries, and does not store a long file twice."""

import io
import json
import os
import shlex
import signal
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import pytest

from mnemolog.producers import Publisher
from mnemolog.settings.settings import Settings
from tests.support.served_folder import serve_folder

pytestmark = pytest.mark.unit
WINDOW = 40
DATA = {
    "events.add.v1": lambda n: {"session": f"run-{n // 10}", "type": "step", "body": {"n": n}},
    "events.add-many.v1": lambda n: {"session": "run", "events": [{"type": "step", "body": {"n": n}}] * 2},
    "memories.add.v1": lambda n: {"text": f"Note {n}"},
    "conversations.add.v1": lambda n: {"conversation": "chat", "messages": [{"role": "user", "text": f"Hi {n}"}]},
}


@pytest.fixture(autouse=True)
def _folder_with_a_small_window(run, monkeypatch, tmp_path):
    rules = Settings.rules
    monkeypatch.setattr(Settings, "rules", lambda settings: replace(rules(settings), window_size=WINDOW))
    monkeypatch.chdir(tmp_path)
    publish(run, "")


def make_lines(count, kind="events.add.v1", user="ida", **fields):
    return "".join(
        json.dumps({"type": kind, "data": {"user": user, **DATA[kind](n)}, **fields}) + "\n" for n in range(count)
    )


def publish(run, text, *options):
    Path("my events.jsonl").write_text(text)
    return run("publish", "my events.jsonl", "--tenant", "local", *options)


def pipe(run, monkeypatch, text, *options):
    monkeypatch.setattr("sys.stdin", SimpleNamespace(buffer=io.BytesIO(text.encode())))
    return run("publish", "-", "--tenant", "local", *options)


def resume(run, stopped):
    return run(*shlex.split(stopped.err.splitlines()[-1])[1:])


@pytest.mark.parametrize("kind", DATA)
def test_a_long_file_is_not_stored_twice_and_its_new_lines_can_be_published(run, kind):
    first = publish(run, make_lines(WINDOW + 1, kind))
    assert first.code == 0
    assert "would store lines twice" in first.err
    facts = run("log", "show", "--json").out

    again = publish(run, make_lines(WINDOW + 8, kind))
    assert again.code == 1
    assert "nothing was stored" in again.err
    assert run("log", "show", "--json").out == facts
    assert ": 7 accepted" in resume(run, again).out


def test_a_long_file_is_recognised_over_http(run, tmp_path):
    with serve_folder(tmp_path / "served") as url:
        for kind in ("events.add.v1", "conversations.add.v1"):
            assert publish(run, make_lines(50, kind), "--to", url).code == 0
            assert "nothing was stored" in publish(run, make_lines(50, kind), "--to", url).err


def test_a_long_file_is_published_again_if_the_first_run_stayed_within_the_window(run):
    publish(run, make_lines(WINDOW))
    assert f"20 accepted, {WINDOW} repeated" in publish(run, make_lines(WINDOW + 20)).out


def test_lines_are_counted_per_slot(run):
    assert publish(run, make_lines(WINDOW) + make_lines(WINDOW, user="bob")).err == ""


def test_a_pipe_warns_once_at_the_first_line_beyond_the_window(run, monkeypatch):
    (warning,) = pipe(run, monkeypatch, make_lines(WINDOW + 5)).err.splitlines()
    assert f"line {WINDOW + 1}: more than {WINDOW} lines" in warning


@pytest.mark.parametrize("start", [["--from", "2"], ["--from=2"]])
def test_a_terminated_run_prints_the_command_that_resumes_it(run, monkeypatch, start):
    send, calls = Publisher.publish, iter(range(100))

    def send_until_terminated(*arguments, **options):
        if next(calls) == 20:
            os.kill(os.getpid(), signal.SIGTERM)
        return send(*arguments, **options)

    monkeypatch.setattr("mnemolog.cli.publish._CHUNK_LINES", 2)
    monkeypatch.setattr(Publisher, "publish", send_until_terminated)
    stopped = publish(run, make_lines(30), *start, "--name", "Ida's run")
    assert stopped.code == 130
    assert stopped.err.splitlines()[-1].count("--from") == 1
    assert ": 9 accepted" in resume(run, stopped).out


def test_a_repeated_line_without_a_key_is_reported_with_the_remedy(run, monkeypatch):
    assert pipe(run, monkeypatch, make_lines(1)).err == ""
    again = pipe(run, monkeypatch, make_lines(1))
    assert again.code == 0
    assert "not stored again" in again.err
    assert "--name" in again.err
    assert "1 accepted" in pipe(run, monkeypatch, make_lines(1), "--name", "second").out


def test_a_repeated_line_with_its_own_key_causes_no_warning(run):
    result = publish(run, make_lines(1, key="k") * 2)
    assert "1 repeated" in result.out
    assert result.err == ""


def test_a_file_with_two_sources_is_warned_that_they_share_ids(run):
    text = "".join(make_lines(1, specversion="1.0", id="1", source=source) for source in "ab")
    assert "line 2: the events have more than one `source`" in publish(run, text).err


@pytest.mark.parametrize("kind", ["events.add.v1", "tests.passed"])
def test_a_line_with_the_fields_of_an_event_is_told_about_data(run, kind):
    assert "data: is missing" in publish(run, json.dumps({"type": kind, "user": "ida", "session": "build"})).err

"""`mnemolog publish` and `mnemolog outcomes tail` on a data folder, with no server running on it."""

from __future__ import annotations

import io
import json
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import pytest

from mnemolog.producers import Publisher
from tests.support.command_line import Run, Said
from tests.support.publishing import FakeTransport, inbox_event

pytestmark = pytest.mark.unit
GONE = "01a1ee56-5e7b-82f6-9107-b841a9b0cc2c"


def memory(content: str = "one", **fields: Any) -> dict[str, Any]:
    target = {"agent": "a", "invoker": "i"}
    return {"type": "memory.add-memory.v1", "target": target, "parts": [{"content": content}], **fields}


def lines(path: Path, *documents: dict[str, Any] | str) -> Path:
    path.write_text("".join((d if isinstance(d, str) else json.dumps(d)) + "\n" for d in documents), "utf-8")
    return path


def published(run: Run, file: Path | str, *options: str) -> tuple[dict[str, int], Said]:
    """Publish a file for the tenant acme, and return the report and the output."""
    said = run("publish", str(file), "--tenant", "acme", "--json", *options)
    return json.loads(said.out), said


def test_publishing_a_file_reports_the_outcome_of_each_line(run: Run, tmp_path: Path) -> None:
    forget = {"type": "memory.delete-memory.v1", "target": {"memory": GONE}, "parts": []}
    file = lines(tmp_path / "in.jsonl", memory(), memory(), "", forget, memory(""), "{", '{"a": NaN}', memory("two"))
    report, said = published(run, file)
    assert report == {"lines": 7, "accepted": 3, "repeated": 0, "rejected": 1, "invalid": 3, "following": 9}
    assert said.code == 1
    assert "line 4: rejected, not-found" in said.err
    assert "line 5: not sent: memory.add-memory.v1: 0.content" in said.err
    assert "line 6: not sent: the line is not valid JSON" in said.err
    shown = run("log", "show", "--json").out.splitlines()
    assert [json.loads(fact)["value"]["body"]["content"] for fact in shown] == ["one", "one", "two"]


def test_guarantee_3_publishing_a_file_again_stores_only_its_new_lines(run: Run, tmp_path: Path) -> None:
    """A different `--name` starts a separate run."""
    file = lines(tmp_path / "in.jsonl", memory(), memory(key="mine"))
    assert published(run, file)[0]["accepted"] == 2
    lines(file, memory(), memory(key="mine"), memory("new"))
    report, said = published(run, file)
    assert (report["accepted"], report["repeated"], said.code) == (1, 2, 0)
    report, _ = published(run, file, "--name", "other")
    assert (report["accepted"], report["repeated"]) == (2, 1)


def test_guarantee_3_known_lines_are_deduplicated_in_any_order(run: Run, tmp_path: Path) -> None:
    file = lines(tmp_path / "in.jsonl", memory("one"), memory("two"), memory("two"))
    assert published(run, file)[0]["accepted"] == 3
    lines(file, memory("zero"), memory("one"), memory("two"), memory("two"))
    report, _ = published(run, file)
    assert (report["accepted"], report["repeated"]) == (1, 3)
    file.write_text(json.dumps([memory("two"), memory("zero"), memory("new")], indent=2), "utf-16")
    report, _ = published(run, file)
    assert (report["accepted"], report["repeated"]) == (1, 2)


def test_a_file_in_a_legacy_code_page_is_read_with_the_encoding_option(run: Run, tmp_path: Path) -> None:
    file = tmp_path / "in.jsonl"
    file.write_bytes("\n".join(json.dumps(memory(t), ensure_ascii=False) for t in ("tea", "café")).encode("cp1252"))
    said = run("publish", str(file), "--tenant", "acme")
    assert said.code == 1
    assert "line 2: not sent: the line is not UTF-8 at character" in said.err
    assert "--encoding cp1252" in said.err
    assert said.out.endswith("1 of 2 were accepted; the others are listed above\n")
    report, _ = published(run, file, "--encoding", "windows-1252")
    assert (report["accepted"], report["repeated"]) == (1, 1)


@pytest.mark.parametrize(
    "raw", ['{"id": "x", "secret": "TOP-SECRET", "tenant": "Müller"}'.encode("latin-1"), b'"TOP-SECRET"']
)
def test_no_error_shows_the_content_of_a_secrets_file(raw: bytes, run: Run, tmp_path: Path) -> None:
    """Error messages end up in logs and tickets."""
    file = tmp_path / "client.json"
    file.write_bytes(raw)
    for options in (["--to", "http://127.0.0.1:1", "--credentials", str(file)], ["--signing", str(file)]):
        said = run("publish", "-", *options)
        assert said.code != 0
        assert str(file) in said.err or "key file" in said.err
        assert "TOP-SECRET" not in said.out + said.err


def test_outcomes_are_received_however_long_the_decision_takes(
    run: Run, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("mnemolog.cli.publish._OUTCOME_TIMEOUT_SECONDS", 1e-9)
    monkeypatch.setenv("MNEMOLOG_WRITE_WAIT", "1e-9")
    report, said = published(run, lines(tmp_path / "in.jsonl", memory("one"), memory("two"), memory("three")))
    assert (report["accepted"], said.code) == (3, 0)


def test_reusing_a_key_with_different_content_is_rejected(run: Run, tmp_path: Path) -> None:
    report, said = published(run, lines(tmp_path / "in.jsonl", memory("a", key="k"), memory("b", key="k")))
    assert (report["accepted"], report["rejected"]) == (1, 1)
    assert "line 2: rejected, key-reused" in said.err
    assert "a copy of it, leave it out" in said.err


def test_publishing_resumes_from_a_given_line(run: Run, tmp_path: Path) -> None:
    file = lines(tmp_path / "in.jsonl", "nonsense", memory("two"), memory("three"))
    report, _ = published(run, file, "--from", "3")
    assert report == {"lines": 1, "accepted": 1, "repeated": 0, "rejected": 0, "invalid": 0, "following": 4}
    report, _ = published(run, file, "--from", "2")
    assert (report["accepted"], report["repeated"]) == (1, 1)


def test_a_dash_reads_standard_input(run: Run, monkeypatch: pytest.MonkeyPatch) -> None:

    class Stdin:
        buffer = io.BytesIO(json.dumps(memory()).encode())

    monkeypatch.setattr("sys.stdin", Stdin)
    said = run("publish", "-", "--tenant", "acme")
    assert said.out == "1 command: 1 accepted, 0 repeated (accepted before), 0 rejected, 0 not valid\n"
    assert said.code == 0


@pytest.mark.parametrize(
    ("arguments", "says"),
    [
        (["publish", "none.jsonl", "--tenant", "acme"], "none.jsonl cannot be read"),
        (["publish", "-"], "--tenant is required"),
        (["publish", "-", "--to", "http://127.0.0.1:1", "--credentials", "none.json"], "not the output of `clients"),
        (["publish", "-", "--tenant", "acme", "--from", "0"], "must be a whole number, 1 or more"),
    ],
)
def test_a_wrong_command_line_exits_with_2(arguments: list[str], says: str, run: Run) -> None:
    said = run(*arguments)
    assert (said.code, says in said.err) == (2, True), said.err


def test_a_bad_server_address_exits_with_1_and_says_how_to_resume(run: Run, tmp_path: Path) -> None:
    file = lines(tmp_path / "in.jsonl", memory())
    said = run("publish", str(file), "--to", "http://", "--tenant", "acme")
    assert said.code == 1
    assert "invalid server address" in said.err
    assert "--from 1" in said.err


@pytest.mark.timeout(30)
def test_an_unreachable_server_fails_at_once(run: Run, tmp_path: Path) -> None:
    said = run("publish", str(lines(tmp_path / "in.jsonl", memory())), "--to", "http://127.0.0.1:1")
    assert said.code == 1
    assert "cannot connect to http://127.0.0.1:1" in said.err
    assert "Check that the server is running" in said.err


def test_outcomes_are_listed_newest_last(run: Run, tmp_path: Path) -> None:
    forget = {"type": "memory.delete-memory.v1", "target": {"memory": GONE}, "parts": []}
    published(run, lines(tmp_path / "in.jsonl", memory(), forget, memory()))
    shown = run("outcomes", "tail").out.splitlines()
    assert ["accepted" in line for line in shown] == [True, False, True]
    assert "rejected  not-found: there is no memory with this id" in shown[1]
    (newest,) = run("outcomes", "tail", "--limit", "1", "--json").out.splitlines()
    assert json.loads(newest)["source"] == "0:2"
    assert json.loads(newest)["facts"][0]["stream"].startswith("acme/memory/")


def test_a_turn_can_be_published_as_data_or_as_full_events(run: Run, tmp_path: Path) -> None:
    """A line's key is used as the event's id. An event for another tenant is not stored."""
    chat = {"user": "ann", "conversation": "shop"}
    question = {"type": "conversations.add.v1", "data": chat | {"messages": [{"role": "user", "text": "Where?"}]}}
    reply = chat | {"question": "q1", "messages": [{"role": "assistant", "text": "In Oslo."}]}
    event = question | {"specversion": "1.0", "id": "a1", "source": "agent/shop", "tenant": "acme", "data": reply}
    file = lines(tmp_path / "in.jsonl", question | {"key": "q1"}, event, event | {"id": "a2", "tenant": "other"})

    report, said = published(run, file)

    assert (report["accepted"], report["invalid"]) == (2, 1)
    assert "line 3: not sent: tenant: " in said.err
    asked, answered = map(json.loads, run("log", "show", "--json").out.splitlines())
    assert answered["value"]["body"]["question"] in json.dumps(asked)


def test_an_ignored_source_gets_one_warning(run: Run, tmp_path: Path) -> None:
    times = [(datetime.now(UTC) - timedelta(minutes=minutes)).isoformat() for minutes in (1, 61, 62)]
    file = lines(tmp_path / "in.jsonl", memory(), *(inbox_event(time, time=time).decode() for time in times))

    report, said = published(run, file)
    assert (report["accepted"], said.code) == (4, 0)
    assert said.err.count("`source`") == said.err.count("line 2: an event's `source` is ignored") == 1
    assert "`source`" not in published(run, file, "--actor", "agent/planner")[1].err


@pytest.mark.parametrize(
    ("server", "token"),
    [
        ("https://memory.test/api", "secret"),
        ("https://Memory.test:443/api/", "secret"),
        ("http://memory.test/api", ""),
        ("https://memory.test:8443/api", ""),
        ("https://memory.test/other", ""),
        ("https://memory.test.other.test/api", ""),
        ("https://memory.test:port/api", ""),
    ],
)
def test_the_token_from_the_environment_is_sent_only_to_its_own_server(run, tmp_path, monkeypatch, server, token):
    tokens = []

    def open_publisher(_server, **options):
        tokens.append(options["token"])
        return Publisher(FakeTransport())

    monkeypatch.setattr("mnemolog.cli.publish.Publisher", open_publisher)
    monkeypatch.setenv("MNEMOLOG_URL", "https://memory.test/api")
    monkeypatch.setenv("MNEMOLOG_TOKEN", "secret")
    file = lines(tmp_path / "in.jsonl", memory())

    published(run, file, "--to", server)
    published(run, file, "--to", server, "--credentials", str(lines(tmp_path / "token.json", {"token": "own"})))
    assert tokens == [token, "own"]

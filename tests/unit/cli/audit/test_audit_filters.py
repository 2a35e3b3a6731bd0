"""Audits by writer, period and name, and the notices about what an audit leaves out."""

import hashlib
import json

import httpx
import pytest

from mnemolog import Memory
from mnemolog.audit import verifier
from mnemolog.client.transport import name_program
from tests.support.command_line import bring
from tests.support.sample_commands import add_event
from tests.support.served_folder import serve_folder

pytestmark = pytest.mark.unit


@pytest.fixture
def events(data):
    with Memory(data, model="hashing") as memory:
        steps = [("ann", "run", "early"), ("ben", "run", "first"), ("ann", "other", "last"), ("ann", "run", "late")]
        return [memory.session(name, user=user, agent="billing").add(kind) for user, name, kind in steps]


def read_json(run, *arguments):
    return [json.loads(line) for line in run("audit", *arguments, "--json").out.splitlines()]


def list_types(entries):
    return [entry["fields"]["type"] for entry in entries if entry["what"] == "event-appended"]


def test_show_filters_by_period_with_or_without_a_user_or_a_writer(run, events):
    period = ["--since", events[1].updated.isoformat(), "--until", events[2].updated.isoformat()]
    assert list_types(read_json(run, "show", *period)) == ["first", "last"]
    assert list_types(read_json(run, "show", *period, "--writer", name_program())) == ["first", "last"]
    assert list_types(read_json(run, "show", *period, "--user", "ann")) == ["last"]
    assert "such as token/ID" in run("audit", "show", *period, "--writer", "bot").err
    assert "--agent requires --user" in run("audit", "show", *period, "--agent", "bot").err


def test_a_writers_history_includes_credentials_but_no_other_writer_or_tenant(run, data):
    bring(data, add_event())
    for tenant in ("acme", "other"):
        run("clients", "create", "--tenant", tenant)

    entries = read_json(run, "show", "--tenant", "acme", "--writer", "operator/cli")
    assert [entry["what"] for entry in entries] == ["client-created"]
    assert "sha256" not in str(entries)
    assert list_types(read_json(run, "show", "--tenant", "acme", "--writer", "client/sb")) == ["order.shipped"]


def test_the_routes_apply_a_filter_or_reject_it(data, events):
    period = {"since": events[1].updated.isoformat(), "until": events[2].updated.isoformat()}
    with serve_folder(data) as url, httpx.Client(base_url=f"{url}/audit", trust_env=False) as client:

        def read(route, **query):
            return list_types(client.get(route, params=query).raise_for_status().json()["entries"])

        assert read("history", writer=name_program(), **period) == ["first", "last"]
        assert read("changes", writer=name_program(), **period) == ["last", "first"]
        assert read("changes", after="start", type="late", until=str(events[3].updated.date())) == ["late"]
        assert read("changes", writer="token/other") == read("history", user="ann", writer="token/other") == []
        assert client.get("state?stream=run&as_of=2100-01-01").json()["unknown"]

        for unsupported in (
            *(f"history?user=ann&{name}=x" for name in ("type", "session", "what", "find")),
            *("changes?session=run", "usage?writer=x", "state?as_of=2100-01-01&writer=x", "replay?user=ann&type=x"),
            "history?since=2027-01-02&until=2027-01-01",
            *("changes?since=soon", "changes?type=", "state?as_of=2100-01-01&user=ann&session="),
        ):
            assert client.get(unsupported).status_code in {400, 422}, unsupported


def test_replay_accepts_a_session_name_and_reports_unknown_sessions(run, events):
    rows = read_json(run, "replay", "--user", "ann", "--session", "run")
    assert [row["type"] for row in rows if row["kind"] == "event"] == ["early", "late"]

    for arguments in (["run"], [events[0].session_id[:-8] + "0" * 8], ["--user", "ann", "--session", "typo"]):
        result = run("audit", "replay", *arguments)
        assert result.code == 1
        assert "is unknown" in result.out
        assert "is unknown" in run("audit", "replay", *arguments, "--json").err


def test_a_replay_by_name_omits_unrelated_erasures(data, events):
    with Memory(data, model="hashing") as memory:
        chat = memory.conversation("run", user="ann")
        secret = chat.add("user", "My PIN is 1234.")
        kept = memory.conversation("other", user="ann").add("user", "Hello.")
        as_of = memory.session("clock", user="ann").add("tick").updated
        chat.add("user", "Forget that.")
        chat.delete_message(secret.id)
        memory.session("run", user="ann").delete_event(0)
        memory.session("other", user="ann").delete()

        session = memory.replay(user="ann", session="run", as_of=as_of)
        erased_session = memory.replay(user="ann", session="other", as_of=as_of)
        conversation = memory.replay(user="ann", conversation="other", as_of=as_of)

    assert session.events == [events[3]]
    assert session.messages == []
    assert {item.id: item.certain for item in session.erased} == {f"{events[0].session_id}/0": True}
    assert {item.id: item.certain for item in erased_session.erased} == {f"{events[2].session_id}/0": False}
    assert conversation.messages == [kept]
    assert conversation.events == conversation.erased == []


@pytest.mark.usefixtures("events")
def test_show_and_export_warn_that_an_agents_events_are_left_out(run, tmp_path):
    for command in (["show"], ["show", "--json"], ["export", str(tmp_path / "export")]):
        assert "omit it to see events" in run("audit", *command, "--user", "ann", "--agent", "billing").err


@pytest.mark.usefixtures("events")
def test_the_verifier_counts_the_versions_missing_from_a_partial_export(run, tmp_path):
    folder = tmp_path / "export"
    run("audit", "export", str(folder), "--user", "ann")
    assert "0 versions missing" in verifier.check_export(folder, [])

    lines = [line for line in (folder / "facts.jsonl").read_bytes().splitlines(keepends=True) if b"early" not in line]
    manifest = json.loads((folder / "manifest.json").read_bytes())
    manifest |= {"facts": len(lines), "sha256": hashlib.sha256(b"".join(lines)).hexdigest()}
    (folder / "facts.jsonl").write_bytes(b"".join(lines))
    (folder / "manifest.json").write_text(json.dumps(manifest))

    report = verifier.check_export(folder, [])
    assert "1 version missing" in report
    assert "only a complete log proves" in report

"""Erasure plans find and erase session events."""

import json
import uuid

import pytest

from mnemolog import Memory
from mnemolog.cli.main import main
from mnemolog.client import TooLarge
from mnemolog.service.corrections import erasure_planner
from tests.support.files import read_files
from tests.support.over_http import expect, open_app, open_session

pytestmark = pytest.mark.unit


@pytest.fixture(scope="module")
def memory(tmp_path_factory):
    with Memory(tmp_path_factory.mktemp("events"), model="hashing") as opened:
        yield opened


@pytest.fixture
def me(memory):
    return memory.for_user(uuid.uuid4().hex)


@pytest.fixture(scope="module")
def app(tmp_path_factory):
    with open_app(tmp_path_factory.mktemp("served")) as opened:
        yield opened


@pytest.fixture
def tenant():
    return uuid.uuid4().hex


def identify(*events):
    return [f"{event.session_id}/{event.sequence}" for event in events]


def list_ids(items):
    return [item.id for item in items]


def add_sdk_events(send, participant, *texts, emitter=None):
    """Store the texts in a new session, and return the paths of its space and itself."""
    space, session = open_session(send, participant)
    path = f"/api/v2/memory/{space}/sessions/{session}/"
    for text in texts:
        event = {"type": "message", "body": {"content": text}, "emitter": emitter or {"type": "agent"}}
        expect(send("POST", f"{path}events/", event))
    return f"/api/v2/memory/{space}/", path


def plan_over_http(send, user):
    plan = expect(send("POST", "/forget/preview", {"user": user, "containing": "hunter2"}))
    return plan, {"user": user, "ids": [item["id"] for item in plan["items"]]}


def test_guarantee_7_a_secret_leaves_the_files_with_every_version_of_its_events(tmp_path, capsys):
    with Memory(tmp_path, model="hashing") as memory:
        session = memory.session("help", user="ann")
        said = memory.conversation("help", user="ann").add("user", "My password is hunter2.")
        tried = session.add("login.tried", {"calls": [{"password": "hunter2"}]})
        note = session.update(session.add("note", {"text": "It is Hunter2."}).sequence, body={"text": "It is secret."})
        done = session.add("login.done", {"ok": True})
        film = memory.session("help", user="bob").add("film", {"title": "HUNTER2"})

        plan = memory.plan_erasure(user="ann", containing="hunter2")
        assert list_ids(plan.items) == [said.id, *identify(tried, note)]
        assert [(item.kind, item.reason, item.conversation) for item in plan.items[1:]] == [
            ("event", "text", "help"),
            ("event", "earlier-version", "help"),
        ]
        assert [(erased.messages, erased.events) for erased in (plan.apply(), plan.apply())] == [(1, 2), (0, 0)]
        assert memory.events() == [done, film]
        assert "hunter2" not in json.dumps(memory.export(user="ann")).lower()

    assert not [path for path, content in read_files(tmp_path) if b"unter2" in content]
    assert main(["audit", "verify", "--data", str(tmp_path)]) == 0, capsys.readouterr()


def test_doubtful_matches_stay_unless_they_are_included(me):
    approval = me.session("run", agent="shop").add("asked", {"approved": "yes", "name": "Núñez"})
    answer = me.add("yes")
    doubts = [
        {"about": answer.id},
        {"where": {"keep": {"$ne": True}}},
        {"containing": "Nunez"},
        {"containing": "Núñez", "agent": "other"},
    ]
    for selection in doubts:
        plan = me.plan_erasure(**selection)
        assert [item.id for item in plan.possible if item.kind == "event"] == identify(approval), selection
        assert "event" not in {item.kind for item in plan.items}
        assert "events that may match, and stay unless you include them: 1" in plan.warnings

    for selection in ({"where": {"approved": "yes"}}, {"containing": "Núñez", "agent": "shop"}):
        assert list_ids(me.plan_erasure(**selection).items) == identify(approval)
    assert (plan.apply().events, me.events()) == (0, [approval])
    assert (plan.apply(include=plan.possible).events, me.events()) == (1, [])


def test_a_plan_finds_the_events_that_a_query_with_the_same_condition_finds(me):
    session = me.session("run")
    leaked, _ = (session.add("call", {"args": {"pin": pin}}) for pin in (4821, 1))
    assert me.events(where={"body.args.pin": 4821}) == [leaked]
    for key in ("body.args.pin", "args.pin"):
        assert list_ids(me.plan_erasure(where={key: 4821}).items) == identify(leaked)


def test_a_plan_spares_an_event_that_no_longer_meets_its_condition(me):
    session = me.session("run")
    session.add("document", {"status": "draft"})
    final = session.update(0, body={"status": "final"})

    plan = me.plan_erasure(where={"status": "draft"})
    assert [(item.id, item.reason) for item in plan.possible] == [(*identify(final), "earlier-version")]
    assert (plan.apply().events, me.events()) == (0, [final])


def test_a_secret_in_an_earlier_version_is_erased_even_if_the_current_one_is_a_doubtful_match(me):
    session = me.session("run")
    session.add("asked", {"name": "Núñez"})
    edited = session.update(0, body={"name": "Nunez"})
    plan = me.plan_erasure(containing="Núñez")
    assert [(item.id, item.reason) for item in plan.items] == [(*identify(edited), "earlier-version")]


def test_a_plan_spares_what_was_left_out_or_added_later_or_reuses_the_name(me):
    first, second = me.session("first"), me.session("second")
    kept = first.add("tried", {"password": "hunter2"})
    for session in (first, second):
        session.add("tried", {"password": "hunter2"})
    plan = me.plan_erasure(containing="hunter2")

    second.delete()
    later = [session.add("tried", {"password": "hunter2"}) for session in (first, second)]
    assert plan.apply(leave_out=identify(kept)).events == 1
    assert me.events() == [kept, *later]


def test_events_count_towards_the_limit_of_a_plan(me, monkeypatch):
    monkeypatch.setattr(erasure_planner, "ITEM_LIMIT", 2)
    me.session("run").add_many([{"type": "tried", "body": {"password": "hunter2"}}] * 3)
    with pytest.raises(TooLarge, match="more than 2 items; narrow it"):
        me.plan_erasure(containing="hunter2")


@pytest.mark.parametrize("deleted", ["event", "session", "space"])
def test_guarantee_7_a_secret_in_its_grace_period_leaves_the_history(app, tenant, deleted):
    send = app.connect(tenant)
    space, session = add_sdk_events(send, "ann", "It is hunter2.", "Thank you.", "Or hunter2!")
    expect(send("PATCH", f"{session}events/2/", {"body": {"content": "Or not."}}))
    paths = {"event": [f"{session}events/0/", f"{session}events/2/"], "session": [session], "space": [space]}
    for path in paths[deleted]:
        expect(send("DELETE", path))

    def read_history():
        return json.dumps(expect(send("GET", f"/audit/history?stream={session.split('/')[-2]}")))

    assert "hunter2" in read_history()
    plan, choice = plan_over_http(send, "ann")
    assert [item["text"] for item in plan["items"]] == ["(a deleted event that is still in the history)"] * 2
    assert expect(send("POST", "/forget", choice))["events"] == 2
    assert "hunter2" not in read_history()
    assert "Thank you." in read_history()
    assert plan_over_http(send, "ann")[0]["items"] == []


def test_only_the_users_own_events_are_erased_in_another_session(app, tenant):
    send = app.connect(tenant)
    _, session = add_sdk_events(send, "bob", "Bob has hunter2.")
    guest = {"type": "message", "body": {"content": "Ann has hunter2."}, "emitter": {"type": "guest", "id": "ann"}}
    expect(send("POST", f"{session}events/", guest))

    ann = app.connect(tenant, "ann")
    plan, _ = plan_over_http(ann, "ann")
    assert [item["text"] for item in plan["items"]] == ["Ann has hunter2."]
    ids = [f"{session.split('/')[-2]}/{sequence}" for sequence in (0, 1, "01", 7)] + ["nonsense/1"]
    assert expect(ann("POST", "/forget", {"ids": ids}))["events"] == 1
    assert [event["body"]["content"] for event in expect(send("GET", f"{session}events/"))["items"]] == [
        "Bob has hunter2."
    ]


def test_a_refused_plan_erases_nothing(app, tenant):
    send = app.connect(tenant)
    add_sdk_events(send, "bob", "Ann has hunter2.", emitter={"type": "guest", "id": "ann"})
    expect(send("POST", "/memories", {"user": "ann", "agent": "shop", "text": "It is hunter2."}))
    plan, choice = plan_over_http(send, "ann")
    assert [item["kind"] for item in plan["items"]] == ["event", "memory"]

    for limited in (app.connect(tenant, None, "appender"), app.connect(tenant, None, "program", agent="shop")):
        assert limited("POST", "/forget", choice).status_code == 403
    expect(send("PUT", "/people/bob/hold", {}))
    assert send("POST", "/forget", choice).status_code == 409
    assert plan_over_http(send, "ann")[0] == plan | {"held": True}


def test_the_shell_shows_events_before_it_erases_them(tmp_path, capsys, monkeypatch):
    monkeypatch.setenv("MNEMOLOG_MODEL", "hashing")
    with Memory(tmp_path) as memory:
        session = memory.session("help", user="ann")
        certain, doubtful = identify(session.add("sent", {"to": "Nunez"}), session.add("sent", {"to": "Núñez"}))

    def forget(*arguments):
        assert main(["forget", "--user", "ann", "--containing", "Nunez", *arguments, "--data", str(tmp_path)]) == 0
        return capsys.readouterr().out

    preview = forget()
    assert f"Events: 1\n  text        {certain}  ann/help: sent" in preview
    assert f"Events that may match (kept): 1\n  possible    {doubtful}" in preview
    applied = forget("--include", doubtful, *preview.split()[-3:])
    assert "Permanently erased 0 memories, 0 messages and 2 events." in applied


def test_a_guests_plan_does_not_reveal_the_name_of_the_hosts_session(app, tenant):
    send = app.connect(tenant)
    expect(send("POST", "/events", {"user": "bob", "session": "bob-hunter2", "type": "note"}))
    (row,) = app.run(app.services.events.ports.queries.named_sessions(tenant, "bob", limit=1))
    guest = {"type": "message", "body": {"content": "Ann has hunter2."}, "emitter": {"type": "guest", "id": "ann"}}
    expect(send("POST", f"/api/v2/memory/{row['space']}/sessions/{row['id']}/events/", guest))

    plan, _ = plan_over_http(app.connect(tenant, "ann"), "ann")
    assert [item["text"] for item in plan["items"]] == ["Ann has hunter2."]
    assert "bob-hunter2" not in json.dumps(plan)
    assert "bob-hunter2" in str(plan_over_http(send, "bob")[0]["warnings"])

"""An undo withdraws the events that a writer has added, and its reversal reinstates them."""

import asyncio
import json
import uuid
from concurrent.futures import ThreadPoolExecutor

import pytest

from mnemolog import Memory
from mnemolog.cli.main import main
from mnemolog.client import Conflict, NotFound, TooLarge
from mnemolog.domain.aggregates import named_session
from mnemolog.domain.values.times import DAY
from mnemolog.process import clock
from mnemolog.service.corrections import undo_events, undo_leftovers
from mnemolog.service.corrections.undo_events import EventUndo
from mnemolog.service.events import event_pages
from tests.support.audit.follower import EventCopy
from tests.support.clocks import set_clock
from tests.support.files import find_files
from tests.support.over_http import expect, open_app, open_session

pytestmark = pytest.mark.unit


@pytest.fixture(autouse=True)
def _use_hashing(monkeypatch):
    monkeypatch.setenv("MNEMOLOG_MODEL", "hashing")


@pytest.fixture(scope="module")
def folder(tmp_path_factory):
    return tmp_path_factory.mktemp("events")


@pytest.fixture(scope="module")
def memory(folder):
    with Memory(folder, model="hashing") as opened:
        yield opened


@pytest.fixture
def user():
    return uuid.uuid4().hex


@pytest.fixture
def writer(user):
    return f"judge/{user}"


@pytest.fixture
def run(memory, user):
    """Return a session with one good event."""
    session = memory.session("run", user=user)
    session.add("started")
    return session


@pytest.fixture
def score(memory, folder, user, writer):
    """Return a function that adds events to the session as the faulty writer."""

    def add(count=1, *, session="run", user=user, agent="judge"):
        events = [{"type": "scored", "body": {"score": -number}} for number in range(count)]
        return judge.session(session, user=user, agent=agent).add_many(events)

    with Memory(folder, actor=writer) as judge:
        add.judge = judge
        yield add


@pytest.fixture(scope="module")
def app(tmp_path_factory):
    with open_app(tmp_path_factory.mktemp("served")) as opened:
        yield opened


def identify(events):
    return [f"{event.session_id}/{event.sequence}" for event in events]


def list_ids(items):
    return [item.id for item in items]


def operate(folder, *arguments):
    assert main([*map(str, arguments), "--data", str(folder)]) == 0


def plant(folder):
    """Store a good event and three bad ones in a folder of their own, and return all four."""
    with Memory(folder) as memory, Memory(folder, actor="judge") as judge:
        memory.session("run", user="ann").add("started")
        judge.session("run", user="ann").add_many({"type": "scored", "body": {"mark": f"poor{n}"}} for n in range(3))
        return memory.events()


def list_marks(memory, user="ann"):
    return [event.withdrawn for event in memory.replay(user=user).events]


def test_queries_omit_withdrawn_events_until_a_reversal_restores_them_exactly(memory, folder, user, writer, run, score):
    (good,) = score()
    bad = score(2) + score(session="other", user=f"{user}-2")
    before, export = memory.events(since=good.stored), memory.export(user=user)["sessions"]

    plan = memory.undo(writer=writer, since=bad[0].stored)
    assert memory.events(since=good.stored) == before
    undone = plan.apply()
    assert (undone.id, undone.changes, undone.warnings) == (plan.id, plan.changes, [])
    assert [(change.id, change.action) for change in undone.changes] == [(key, "withdraw") for key in identify(bad)]
    change = undone.changes[1]
    assert (change.text, change.user, change.agent, change.conversation) == (
        'scored {"score":-1}',
        user,
        "judge",
        "run",
    )
    assert plan.apply().changes == []

    for filters in ({"type": "scored"}, {"agent": "judge"}, {"writer": writer}, {"where": {"body.score": {"$lt": 1}}}):
        assert memory.events(**filters, since=good.stored) == run.events(**filters) == [good], filters
    assert run.events(last=1) == memory.events(user=user, order="newest", limit=1) == [good]
    assert [session.events for session in memory.sessions(user=user)] == [2]
    assert list_marks(memory, user) == [False, False, True, True]
    assert [event.withdrawn for event in memory.replay(user=user, as_of=bad[-1].stored).events] == [False] * 4
    with pytest.raises(NotFound):
        run.update(bad[0].sequence, type="edited")

    reversed_undo = memory.undo(of=undone.id).apply()
    assert {change.action for change in reversed_undo.changes} == {"reinstate"}
    assert memory.events(since=good.stored) == before
    assert run.events(type="scored") == before[:3]
    assert memory.export(user=user)["sessions"] == export

    again = memory.undo(writer=writer, since=bad[0].stored).apply()
    assert (again.id != undone.id, len(again.changes)) == (True, 3)
    assert list_ids(memory.undo(of=undone.id).conflicts) == list_ids(memory.undo(of=again.id).changes)
    operate(folder, "audit", "verify")


def test_an_undo_is_narrowed_by_user_and_agent_and_spares_later_events(memory, user, writer, score):
    own, other_agent, other_user = score(), score(agent="critic"), score(user=f"{user}-2")
    plan = memory.undo(writer=writer, user=user, agent="judge")
    later = score()
    assert list_ids(plan.apply().changes) == identify(own)
    assert memory.events(writer=writer) == other_agent + other_user + later
    with pytest.raises(NotFound):
        memory.for_user(f"{user}-2").undo(of=plan.id)


def test_guarantee_4_a_reader_of_every_listed_event_can_append(memory, writer, run, score, monkeypatch, caplog):
    monkeypatch.setattr(named_session, "_MAX_DELETED_AT_END", 2)
    bad = score(5)
    undone = memory.undo(writer=writer).apply()
    assert run.events(after=bad[-1].sequence) == []
    assert not caplog.records  # Reading after the withdrawn events must not log a warning about being beyond the end.

    assert run.add("closed", expected=1).sequence == 6
    memory.undo(of=undone.id).apply()
    with pytest.raises(Conflict):
        run.add("closed", expected=1)


def test_a_page_is_not_empty_behind_many_withdrawn_events(memory, user, writer, run, score, monkeypatch):
    monkeypatch.setattr(event_pages, "_MAX_SCANNED", 3)
    score(10)
    memory.undo(writer=writer).apply()
    assert [event.type for event in memory.events(user=user, order="newest", limit=1)] == ["started"]


def test_an_event_that_another_writer_has_edited_stays(memory, user, writer, run, score):
    own_edit, foreign_edit = score(2)
    score.judge.session("run", user=user).update(own_edit.sequence, type="rescored")
    run.update(foreign_edit.sequence, body={"score": 5})

    undone = memory.undo(writer=writer).apply()
    assert (list_ids(undone.changes), list_ids(undone.conflicts)) == (identify([own_edit]), identify([foreign_edit]))
    assert [event.sequence for event in run.events()] == [0, foreign_edit.sequence]
    memory.undo(of=undone.id).apply()
    assert identify(run.events(type="rescored")) == identify([own_edit])


@pytest.mark.parametrize("race", ["edit", "deletion", "same undo", "other undo"])
def test_guarantee_4_a_write_between_planning_and_sending_wins(memory, user, writer, run, score, monkeypatch, race):
    first, *others = score(3)
    plan = memory.undo(writer=writer)
    writes = {
        "edit": lambda: run.update(first.sequence, type="checked"),
        "deletion": lambda: run.delete_event(first.sequence),
        "same undo": plan.apply,
        "other undo": memory.undo(writer=writer, until=first.stored).apply,
    }
    send = EventUndo.send

    async def send_late(self):
        monkeypatch.setattr(EventUndo, "send", send)
        await asyncio.to_thread(writes[race])
        return await send(self)

    monkeypatch.setattr(EventUndo, "send", send_late)
    undone = plan.apply()
    assert list_ids(undone.changes) == ([] if race == "same undo" else identify(others))
    assert list_ids(undone.conflicts) == (identify([first]) if race == "edit" else [])
    assert [event.type for event in run.events()] == ["started", "checked"][: 1 + (race == "edit")]


def test_two_undos_at_once_share_the_events_and_can_each_be_reversed(memory, user, writer, run, score, monkeypatch):
    monkeypatch.setattr(undo_events, "_STEPS_AT_ONCE", 1)
    bad = [event for number in range(8) for event in score(3, session=f"run-{number}")]
    plans = [memory.undo(writer=writer), memory.undo(writer=writer, user=user)]
    with ThreadPoolExecutor() as threads:
        first, second = threads.map(lambda plan: plan.apply(), plans)

    assert sorted(list_ids(first.changes + second.changes)) == sorted(identify(bad))
    assert memory.events(writer=writer) == []
    for undone in (first, second):
        if undone.changes:
            assert sorted(list_ids(memory.undo(of=undone.id).apply().changes)) == sorted(list_ids(undone.changes))
    assert memory.events(writer=writer) == bad


def test_a_large_undo_is_refused_and_can_be_split_as_advised(memory, user, writer, score, monkeypatch):
    monkeypatch.setattr(undo_leftovers, "UNDO_LIMIT", 3)
    bad = score(5)
    score(3, user=f"{user}-2")
    with pytest.raises(TooLarge, match=r"more than 3 events.*`since` and `until`"):
        memory.undo(writer=writer)

    for part in ({"user": f"{user}-2"}, {"until": bad[2].stored}, {"since": bad[3].stored, "user": user}):
        memory.undo(writer=writer, **part).apply()
    assert memory.events(writer=writer) == []


def test_a_copy_follows_withdrawals_in_the_change_feed(tmp_path, request):
    _, *bad = plant(tmp_path)
    memory, copy = Memory(tmp_path), EventCopy()
    request.addfinalizer(memory.close)
    copy.compare(memory)
    cursor = copy.cursor
    undone = memory.undo(writer="judge").apply()
    copy.compare(memory)
    EventCopy().compare(memory)

    changes = list(memory.changes(after=cursor, type="scored"))
    assert [(change.what, change.sequence, change.event, change.fields) for change in changes] == [
        ("event-updated", event.sequence, None, {"withdrawn": True, "undo": undone.id}) for event in bad
    ]
    memory.undo(of=undone.id).apply()
    copy.compare(memory)
    memory.session("run", user="ann").update(bad[0].sequence, type="retyped")
    assert len(list(memory.changes(after=cursor, type="scored"))) == 7
    assert len(list(memory.changes(after=cursor, type="retyped"))) == 1


def test_a_withdrawn_event_is_exported_and_stays_withdrawn_when_imported(memory, folder, user, writer, score, tmp_path):
    score(2)
    memory.undo(writer=writer).apply()
    export = memory.export(user=user)
    assert [event["withdrawn"] for event in export["sessions"][0]["events"]] == [True, True]
    operate(folder, "people", "export", user, "--text", "--out", tmp_path / "page")
    assert (tmp_path / "page").read_text("utf-8").count("[withdrawn] scored") == 2

    moved = f"{user}-moved"
    for _ in range(2):
        assert not memory.import_person(export, user=moved).problems
    assert (memory.events(user=moved), list_marks(memory, moved)) == ([], [True, True])
    memory.undo(of=memory.export(user=moved)["sessions"][0]["events"][0]["undo"]).apply()
    assert (len(memory.events(user=moved)), memory.events(user=user)) == (2, [])
    (problem,) = memory.import_person(export, user=moved).problems
    assert problem.endswith("kept 2 events unchanged, withdrawn either only here or only in the export: 0 to 1")


@pytest.mark.parametrize("way", ["plan", "event", "session", "user"])
def test_guarantee_7_a_withdrawn_event_can_be_erased(tmp_path, way):
    plant(tmp_path)
    with Memory(tmp_path) as memory:
        memory.undo(writer="judge").apply()
        session = memory.session("run", user="ann")
        if way == "plan":
            assert memory.plan_erasure(user="ann", containing="poor1").apply().events == 1
        elif way == "event":
            session.delete_event(2)
        elif way == "session":
            session.delete()
        else:
            assert memory.forget(user="ann").events == 4
    assert not find_files(tmp_path, b"poor1")
    operate(tmp_path, "audit", "verify")


def test_guarantee_7_a_withdrawn_event_lasts_as_long_as_the_policy_says(tmp_path, monkeypatch):
    plant(tmp_path)
    with Memory(tmp_path) as memory:
        memory.undo(writer="judge").apply()
        memory.set_retention(message_days=10, event_days={"scored": 100})

    read_clock = clock.SteadyClock().now
    for days, marks in ((50, [True] * 3), (101, [])):
        set_clock(monkeypatch, lambda days=days: read_clock() + days * DAY)
        operate(tmp_path, "retention", "sweep")
        with Memory(tmp_path) as memory:
            assert list_marks(memory) == marks
    assert not find_files(tmp_path, b"poor1")


def test_a_restore_repeats_withdrawals_and_reinstatements(tmp_path):
    data, restored = tmp_path / "data", tmp_path / "restored"
    good, first, *others = plant(data)
    with Memory(data) as memory:
        mistake = memory.undo(writer="judge", until=first.stored).apply()
        operate(data, "backup", tmp_path / "backup.tar")
        undone = memory.undo(writer="judge").apply()
        memory.undo(of=mistake.id).apply()
    operate(data, "erasures", "list", tmp_path / "list")
    operate(restored, "restore", tmp_path / "backup.tar", "--erasures", tmp_path / "list")

    with Memory(restored) as memory:
        assert memory.events() == [good, first]
        memory.undo(of=undone.id).apply()
        assert memory.events() == [good, first, *others]
    operate(restored, "audit", "verify")


def test_the_shell_previews_applies_and_reverses_a_withdrawal(tmp_path, capsys):
    def run_shell(*arguments):
        operate(tmp_path, *arguments)
        return capsys.readouterr().out

    _, *bad = plant(tmp_path)
    preview = run_shell("undo", "--writer", "judge")
    assert f'  withdraw    {identify(bad)[0]}  ann/run: scored {{"mark":"poor0"}}' in preview
    applied = run_shell("undo", "--writer", "judge", *preview.split()[-3:]).split()
    assert run_shell("events", "--writer", "judge") == ""
    assert run_shell("audit", "replay", "--user", "ann", "--json").count('"withdrawn": true') == 3

    run_shell("undo", "--of", applied[applied.index("--of") + 1], "--apply")
    assert len(run_shell("events", "--writer", "judge").splitlines()) == 3


def add_sdk_event(send, path, text):
    event = {"type": "message", "body": {"content": text}, "emitter": {"type": "agent"}}
    return expect(send("POST", f"{path}/events/", event))


def find_writer(send, user="ann"):
    return expect(send("GET", f"/audit/replay?user={user}"))["events"][-1]["writer"]


def test_datarobots_routes_omit_a_withdrawn_event_even_under_a_legal_hold(app, user):
    send, faulty = app.connect(user), app.connect(user, None, "program")
    path = "/api/v2/memory/{}/sessions/{}".format(*open_session(send, "ann"))
    good, bad = add_sdk_event(send, path, "Good."), add_sdk_event(faulty, path, "Bad.")
    expect(send("PUT", "/people/ann/hold", {}))

    undone = expect(send("POST", "/undo", {"writer": find_writer(send), "user": "ann"}))
    page = expect(send("GET", f"{path}/events/"))
    assert (page["items"], page["total"]) == ([good], 1)
    assert send("PATCH", f"{path}/events/1/", {"type": "edited"}).status_code == 404
    assert send("DELETE", f"{path}/events/1/").status_code == 409
    assert "Bad." in json.dumps(expect(send("GET", "/people/ann/export")))

    expect(send("POST", "/undo", {"of": undone["id"]}))
    assert expect(send("GET", f"{path}/events/"))["items"] == [good, bad]


def test_limited_credentials_change_only_what_they_may(app, user):
    send = app.connect(user)
    add_sdk_event(send, "/api/v2/memory/{}/sessions/{}".format(*open_session(send, "ann")), "In a program's space.")
    expect(send("POST", "/events", {"user": "ann", "session": "run", "agent": "judge", "type": "scored"}))
    expect(send("POST", "/memories", {"user": "ann", "agent": "judge", "text": "Wrong."}))
    request = {"writer": find_writer(send), "user": "ann"}
    plan = expect(send("POST", "/undo/preview", request))
    assert len(plan["changes"]) == 3

    limited = [app.connect(user, None, "reader"), app.connect(user, None, "appender"), app.connect(user, "bob")]
    for refused in (*limited, app.connect(user, None, "program", agent="judge")):
        assert refused("POST", "/undo", request).status_code == 403
    assert expect(send("POST", "/undo/preview", request)) == plan

    by_ann = expect(app.connect(user, "ann")("POST", "/undo", request))
    assert len(by_ann["changes"]) == 2
    assert "leaves 1 event in sessions that the user cannot change" in by_ann["warnings"][0]
    assert app.connect(user, "bob")("POST", "/undo", {"of": by_ann["id"]}).status_code == 404
    assert app.connect(f"{user}-2")("POST", "/undo", {"of": by_ann["id"]}).status_code == 404

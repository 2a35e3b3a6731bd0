"""Tests for an agent's custom events in embedded mode."""

import json
import re
import uuid
from datetime import UTC, datetime

import pytest

from mnemolog import Memory, SessionEvent, producers
from mnemolog.cli.main import main
from mnemolog.client import Conflict, Invalid, NotAllowed, NotFound, TooLarge
from mnemolog.domain.values.times import DAY
from mnemolog.process import clock
from mnemolog.service import paging
from mnemolog.service.events import event_pages
from tests.support.clocks import set_clock
from tests.support.files import read_files

pytestmark = pytest.mark.unit
LONG_AGO = datetime(2024, 3, 15, 12, tzinfo=UTC)


@pytest.fixture
def shell(folder, capsys, monkeypatch):
    def run(*arguments):
        assert main([*arguments, "--data", str(folder)]) == 0
        return capsys.readouterr().out

    monkeypatch.setenv("MNEMOLOG_MODEL", "hashing")
    return run


def list_sequences(page):
    return [event.sequence for event in page]


def nest(depth):
    return json.loads('{"a":' * depth + "1" + "}" * depth)


def open_sdk_session(memory, user, content):
    with memory.publisher() as publisher:

        def store(receipt):
            return publisher.outcome(receipt).result.facts[0].subject

        emitter = {"type": "agent", "id": "shop"}
        ids = {"user": user, "space_id": store(publisher.create_space(user=user))}
        ids["session_id"] = store(publisher.create_session(**ids, participant=user))
        store(publisher.append_events(**ids, events=[{"body": {"content": content}, "emitter": emitter}]))
    return ids["session_id"]


def test_a_published_event_has_its_sequence_id_and_a_token_for_one_update(memory, user, order):
    order.add("order.paid")
    event = SessionEvent(user=user, session="order-7", type="order.shipped", expected=1, created=LONG_AGO)
    with memory.publisher() as publisher:
        won, lost = publisher.outcomes([publisher.publish(event), publisher.publish(event)])
    (fact,) = won.result.facts
    assert (fact.sequence, lost.result.reason) == (1, "version-mismatch")

    updated = order.update(1, body={"parcel": "ZX82"}, expected=fact.time)
    with pytest.raises(Conflict):
        order.update(1, body={}, expected=fact.time)
    assert order.events(type="order.shipped") == [updated]
    assert (updated.created, updated.agent, updated.body) == (LONG_AGO, "assistant", {"parcel": "ZX82"})


def test_the_error_for_an_unknown_type_suggests_events_add(memory):
    with memory.publisher() as publisher, pytest.raises(producers.Invalid, match=r"of your own, send events\.add\.v1"):
        publisher.publish("order.shipped", {})


def test_events_are_paged_by_type_and_position(order, monkeypatch):
    monkeypatch.setattr(event_pages, "ROWS_AT_ONCE", 2)
    added = [order.add(kind) for kind in "ababa"]

    first = order.events(limit=3)
    rest = order.events(limit=2, after=first.next)
    assert [*first, *rest] == added
    assert rest.next is None
    assert list_sequences(order.events(type="a", after=0)) == [2, 4]
    assert list_sequences(order.events(type="b", last=1)) == [3]
    assert list_sequences(order.events(last=3, after=3)) == [4]
    assert order.events(last=4) == order.events(last=9, after=0) == added[1:]
    with pytest.raises(Invalid, match="only one"):
        order.events(last=2, limit=1)


def test_an_oversized_page_ends_early_or_is_refused(memory, user, order, monkeypatch):
    monkeypatch.setattr(paging, "PAGE_BYTES", 25_000)
    added = order.add_many([{"type": "screenshot", "body": {"png": "A" * 10_000}}] * 5)

    assert order.events(limit=5).next == "1"
    assert order.events(limit=5) == memory.events(user=user, limit=5) == added[:2]
    assert order.events() == memory.events(user=user) == added
    assert order.events(last=2) == order.events(last=5, after=2) == added[3:]
    with pytest.raises(TooLarge, match="`limit` and `after`"):
        order.events(last=3)


def test_queries_leave_out_the_sessions_of_datarobots_sdk(memory, user):
    session = open_sdk_session(memory, user, "Bergen")
    assert session not in {event.session_id for event in memory.events(agent="shop") + memory.events()}


def test_a_user_view_lists_only_its_own_sessions(memory, user):
    mine = memory.for_user(user)
    for name in (1, "a/events/3", "ü" * 4_096):
        mine.session(name).add("opened")

    first = mine.sessions(limit=2)
    rest = mine.sessions(limit=1, after=first.next)
    assert [session.name for session in (*first, *rest)] == ["ü" * 4_096, "a/events/3", "1"]
    assert rest.next is None
    with pytest.raises(NotAllowed):
        memory.for_user("other").session(1, user=user).events()


@pytest.mark.parametrize(
    ("fields", "error"),
    [
        ({"type": ""}, Invalid),
        ({"body": ["no object"]}, Invalid),
        ({"body": {"n": float("nan")}}, Invalid),
        ({"body": nest(300)}, Invalid),
        ({"body": {"text": "x" * (1 << 20)}}, TooLarge),
        ({"created": "yesterday"}, Invalid),
        ({"expected": 1}, Conflict),
    ],
)
def test_a_rejected_event_creates_no_space_or_session(memory, user, order, fields, error):
    with pytest.raises(error):
        order.add(**{"type": "note"} | fields)
    assert memory.for_user(user).export()["spaces"] == []


def test_a_retry_stores_nothing_before_or_after_an_erasure(memory, user, order):
    first = order.add("sent", expected=0, idempotency_key=user)
    assert order.add("sent", expected=0, idempotency_key=user) == first

    memory.forget(user=user)
    with pytest.raises(NotFound, match="has been erased"):
        order.add("sent", expected=0, idempotency_key=user)
    assert memory.sessions(user=user) == []


def test_retrying_a_deletion_does_not_delete_a_reopened_session(memory, user):
    order, other = map(memory.for_user(user).session, "ab")
    order.add("old")
    order.delete(idempotency_key="K")
    order.delete(idempotency_key="K")
    with pytest.raises(NotFound):
        order.delete()

    new = order.add("new")
    other.add("old")
    for session in (order, other):
        session.delete(idempotency_key="K")
    assert order.events() == [new]
    assert new.sequence == 1
    assert other.events() == []


def test_the_retry_of_an_events_deletion_spares_a_reopened_session(call, context):
    names = {"session": "a", "user": "ann"}
    for left in (0, 1):
        call("events.add", **names, type="note")
        call("events.delete", context(key="K"), **names, sequence=0)
        assert len(call("events.page", **names)["items"]) == left
        call("events.delete_session", name="a", user="ann")


def test_an_import_keeps_a_session_of_the_same_name_and_adds_the_others(memory, user, order):
    order.add("imported")
    memory.session("other", user=user).add("imported")
    destination = memory.for_user(f"{user} moved")
    own = destination.session("order-7").add("own")

    imported = memory.import_person(memory.export(user=user), user=f"{user} moved")
    (problem,) = imported.problems
    assert imported.kept == 2
    assert problem.startswith("session 'order-7': left out 1 event")
    assert destination.session("order-7").events() == [own]
    assert len(destination.session("other").events()) == 1


def test_an_import_reports_a_session_whose_key_is_taken(memory, user):
    open_sdk_session(memory, user, "Bergen")
    export = memory.export(user=user)
    export["sessions"] = [export["sessions"][0] | {"id": str(uuid.uuid4()), "deduplication_key": "K"} for _ in "ab"]

    (problem,) = memory.import_person(export).problems
    assert export["sessions"][1]["id"] in problem


def test_a_second_import_reports_the_events_that_it_cannot_store(memory, user, order):
    def move(**options):
        return memory.import_person(memory.export(user=user), user=f"{user} moved", **options)

    for kind in ("same", "changed here", "erased here", "changed there"):
        order.add(kind)
    move()
    assert move().kept == 0

    moved = memory.session("order-7", user=f"{user} moved")
    moved.update(1, type="new")
    moved.delete_event(2)
    order.update(3, type="new")
    for session, kind in ((moved, "own"), (moved, "tick"), (order, "other"), (order, "tick"), (order, "last")):
        session.add(kind)

    for imported in (move(dry_run=True), move()):
        (problem,) = imported.problems
        assert re.fullmatch("session 'order-7': left out 3 events, .*: 3 to 5", problem)
        assert (imported.events, imported.kept) == (1, 5)


def test_import_accepts_the_maximum_nesting_depth_and_skips_only_deeper_events(memory, user, order):
    order.update(order.add("deep", nest(99)).sequence, body={"b": nest(98)})
    for _ in range(2):
        order.add("published")
    memory.add("Deep.", user=user, metadata=nest(99))
    export = memory.export(user=user)
    for event, depth in zip(export["sessions"][0]["events"][1:], (179, 195), strict=True):
        event["body"] = nest(depth)

    imported = memory.import_person(export, user=f"{user} moved")
    (problem,) = imported.problems
    assert (imported.memories, imported.events) == (1, 2)
    assert "event 2: left out" in problem


@pytest.mark.parametrize("value", [float("nan"), "\ud800", {1}], ids=ascii)
def test_the_error_for_a_value_outside_json_names_its_field(memory, order, value):
    with pytest.raises(Invalid, match=r"in body\.rows\.1"):
        order.add("note", {"rows": [0, value]})
    with memory.publisher() as publisher, pytest.raises(producers.Invalid, match=r"body\.rows\.1"):
        publisher.publish(SessionEvent(user="ida", session="a", type="note", body={"rows": [0, value]}))


def test_a_publisher_has_the_same_depth_limit_as_a_session(memory, user, order):
    with pytest.raises(Invalid, match="nested deeper"):
        order.add("note", nest(100))
    with memory.publisher() as publisher:
        publisher.publish(SessionEvent(user=user, session="a", type="note", body=nest(99)))
        with pytest.raises(producers.Invalid, match="body: is nested deeper"):
            publisher.publish(SessionEvent(user=user, session="a", type="note", body=nest(100)))


def test_a_batch_has_the_same_depth_limit_as_one_event(order):
    assert order.add_many([{"type": "note", "body": nest(99)}])[0].body == nest(99)
    with pytest.raises(Invalid, match="nested deeper"):
        order.add_many([{"type": "note", "body": nest(100)}])


def test_user_commands_also_cover_named_sessions(memory, user, order, shell, tmp_path):
    for session in (order, order, memory.session("a\u202eb", user=user)):
        session.add("login", {"password": "hunter2"})

    assert "2 events, named 'order-7'" in shell("people", "show", user)
    assert "order-7" not in shell("people", "show", user, "--json")
    shell("people", "export", user, "--text", "--out", str(tmp_path / "page"))
    assert "Session “a\\u202eb” of" in (tmp_path / "page").read_text(encoding="utf-8")

    assert "2 sessions, 3 events" in shell("people", "erase", user, "--dry-run")
    for _ in range(2):
        forgotten = memory.forget(user=user, idempotency_key=user)
        assert (forgotten.sessions, forgotten.events) == (2, 3)


def test_a_plan_erases_matching_events_and_warns_of_a_session_name(memory, user, order):
    order.add("sent", {"to": {"street": "Quince Lane"}})
    order.update(order.add("sent", {"to": "quince lane"}).sequence, body={})
    harmless = order.add("sent", {"to": "Oslo"})
    memory.session('"Quince Lane\'s"', user=user).add("opened")

    plan = memory.plan_erasure(user=user, containing="Quince Lane")
    (warning,) = plan.warnings
    eval(warning.partition("erase it with ")[2], {"memory": memory})  # noqa: S307 -- as a user would
    assert plan.apply().events == 2
    assert order.events() == [harmless]
    assert "quince" not in json.dumps(memory.export(user=user)).lower()


def test_every_kind_of_plan_lists_matching_events(memory, user, order):
    order.add("sent", {"order": 7, "note": "Lives in Oslo."})
    entry = memory.add("Lives in Oslo.", user=user)
    session = open_sdk_session(memory, user, "Bergen")

    assert [item.kind for item in memory.plan_erasure(user=user, where={"order": 7}).items] == ["event"]
    assert [item.kind for item in memory.plan_erasure(user=user, about=entry.id).possible] == ["event"]
    assert [item.id for item in memory.plan_erasure(user=user, containing="Bergen").items] == [f"{session}/0"]


@pytest.mark.parametrize("is_for_all", [True, False])
def test_an_undo_withdraws_added_events_and_reports_edits_and_deletions(memory, user, order, is_for_all):
    order.add("good")
    deleted, wrong = (memory.add(text, user=user) for text in ("Old.", "Wrong."))
    for _ in range(4):
        order.add("faulty")
    for sequence in (0, 1):
        order.update(sequence, type="rewritten")
    order.delete_event(2)
    memory.delete(deleted.id)
    session = open_sdk_session(memory, user, "faulty")

    selection = {"writer": memory.history(wrong.id)[0].actor, "since": wrong.created}
    plan = memory.undo(**selection, user=None if is_for_all else user)
    changed, deletions, unnamed = plan.warnings
    assert "`actor=`" in unnamed
    assert re.search(r"changes to 1 event of a session: 0; .*\.update\(N", changed)
    assert f"{session}/0" in [change.id for change in plan.changes]
    assert re.search(f"2 deletions.*: event 2 of session .*, memory {deleted.id}$", deletions)
    assert plan.apply().warnings == plan.warnings
    assert list_sequences(order.events()) == [0]
    assert "session" not in str(memory.for_user("other").undo(**selection).warnings)


def test_guarantee_7_events_expire_like_messages_even_after_an_import(tmp_path, monkeypatch, capsys):
    monkeypatch.setenv("MNEMOLOG_MODEL", "hashing")

    def operate(*arguments):
        assert main([*arguments, "--data", str(tmp_path)]) == 0
        return capsys.readouterr().out

    def read(user):
        return [(event.sequence, event.body, event.created) for event in memory.session("clinic", user=user).events()]

    with Memory(tmp_path) as memory:
        clinic = memory.session("clinic", user="Idalia")
        clinic.delete_event(clinic.add("mistake").sequence)
        clinic.add("visit", {"where": "Quince Lane"}, created=LONG_AGO)
        clinic.update(clinic.add("visit", {"first": True}).sequence, body={})
        original = read("Idalia")
        for user in ("active", "Heldrun"):
            assert not memory.import_person(memory.export(user="Idalia"), user=user).problems
        assert memory.preview_retention(message_days=30).events == 0

    read_clock = clock.SteadyClock().now
    set_clock(monkeypatch, lambda: read_clock() + 200 * DAY)
    with Memory(tmp_path) as memory:
        operate("retention", "sweep")
        assert read("Idalia") == read("active") == original

        active = memory.session("clinic", user="active")
        active.update(1, type="updated today")
        fresh = active.add("fresh")
        operate("people", "hold", "Heldrun", "--reason", "a case")
        preview = memory.preview_retention(message_days=30)
        assert (preview.events, preview.held) == (4, 2)

        memory.set_retention(message_days=30)
        assert "4 events would be deleted" in operate("retention", "sweep", "--dry-run")
        assert "4 events deleted" in operate("retention", "sweep")
        assert active.events() == [fresh]
        assert read("Heldrun") == original

        operate("people", "release", "Heldrun")
        operate("retention", "sweep")
        assert [person.user for person in memory.people()] == ["active"]

    assert not [path for path, content in read_files(tmp_path) if b"Quince" in content]
    operate("audit", "verify", "--jobs", "1")

"""Retention rules by event type, as a user sets, previews, restores and reports them."""

import json
from types import MappingProxyType

import pytest

from mnemolog import Memory
from mnemolog.client import Invalid
from mnemolog.domain.aggregates.policy import MAX_EVENT_RULES
from mnemolog.server.retention.nights import NIGHTS
from tests.support.clocks import pass_days
from tests.support.command_line import facts
from tests.support.over_http import open_app
from tests.support.waiting import until

pytestmark = pytest.mark.unit
PAYMENTS = {"payment.approved": 2555}
ROUTE = "/v1/admin/retentionConfig"


@pytest.fixture
def memory(data):
    with Memory(data, model="hashing") as memory:
        yield memory


def add_events(memory, session, user, *types):
    memory.session(session, user=user).add_many([{"type": kind} for kind in types])


def list_events(memory):
    return sorted((event.user, event.session, event.sequence) for event in memory.events())


def test_an_event_outlives_message_days_by_its_current_type_as_the_preview_says(run, memory):
    add_events(memory, "order", "ann", "tool.result", "payment.approved", "tool.result", "draft", "payment.approved")
    memory.session("order", user="ann").update(3, type="payment.approved")
    memory.session("order", user="ann").update(4, type="payment.void")
    add_events(memory, "chat", "ann", "tool.result")
    add_events(memory, "run", "bob", "tool.result", "payment.approved")
    run("people", "hold", "bob")

    preview = memory.preview_retention(message_days=0, event_days=PAYMENTS)
    assert (preview.events, preview.held, preview.unused_rules) == (4, 1, ())
    assert preview.event_types == {"payment.void": 1, "tool.result": 3}
    memory.set_retention(message_days=0, event_days=PAYMENTS)
    swept = run("retention", "sweep").out
    assert "4 events deleted" in swept
    assert "1 event skipped" in swept
    assert list_events(memory) == [("ann", "order", 1), ("ann", "order", 3), ("bob", "run", 0), ("bob", "run", 1)]
    assert [session.name for session in memory.sessions(user="ann")] == ["order"]
    assert run("audit", "verify", "--jobs", "1").code == 0


def test_a_withdrawn_event_follows_its_types_rule_unless_a_hold_protects_it(run, data, memory):
    """Ann's payment is the only event of its session, which therefore looks empty while it is withdrawn."""
    with Memory(data, model="hashing", actor="agent/faulty") as faulty:
        add_events(faulty, "order", "ann", "draft")
        faulty.session("order", user="ann").update(0, type="payment.approved")
        add_events(faulty, "trace", "ann", "debug", "said")
        add_events(faulty, "trace", "bob", "debug")
    undone = memory.undo(writer="agent/faulty").apply()
    assert list_events(memory) == []
    run("people", "hold", "bob")

    rules = PAYMENTS | {"debug": 0}
    preview = memory.preview_retention(event_days=rules)
    assert (preview.event_types, preview.held, preview.unused_rules) == ({"debug": 1}, 1, ())
    memory.set_retention(event_days=rules)
    assert "1 event deleted" in run("retention", "sweep").out

    memory.undo(of=undone.id).apply()
    assert list_events(memory) == [("ann", "order", 0), ("ann", "trace", 1), ("bob", "trace", 0)]
    assert run("audit", "verify", "--jobs", "1").code == 0


def test_a_rule_alone_erases_a_session_with_its_users_name(run, data, memory):
    add_events(memory, "Quince", "Zebulon", "debug")
    memory.conversation("chat", user="ann").add("user", "Hello")
    memory.set_retention(event_days={"debug": 0})
    run("retention", "sweep")
    assert [person.user for person in memory.people()] == ["ann"]
    assert not [record for record in facts(data) if b"Quince" in (record.value or b"")]


def test_changes_from_every_entrance_merge_by_type(run, memory):
    assert memory.set_retention(event_days=MappingProxyType(PAYMENTS | {"old": 1})).event_days == PAYMENTS | {"old": 1}
    with memory.publisher() as publisher:
        receipt = publisher.set_retention(event_days=MappingProxyType({"audit": None, "old": "default"}))
        assert publisher.outcome(receipt).result.facts
    run("retention", "set", "--event-days", "a=b=7", "--event-days", "gone=forever", "--message-days", "30")
    run("retention", "set", "--event-days", "gone=default")
    memory.set_retention(memory_days=9, event_days={})

    assert memory.retention().event_days == {"a=b": 7, "audit": None, **PAYMENTS}
    assert json.loads(run("retention", "show", "--json").out)["event_days"] == memory.retention().event_days
    assert run("retention", "show").out.splitlines()[3:] == [
        "events of type 'a=b' are kept for 7 days",
        "events of type 'audit' are kept forever",
        "events of type 'payment.approved' are kept for 2,555 days",
        "other events are kept for 30 days",
    ]
    assert memory.set_retention(event_days=dict.fromkeys(memory.retention().event_days, "default")).event_days == {}


def test_the_preview_points_out_a_rule_for_a_type_that_no_event_has(run, memory):
    add_events(memory, "order", "ann", "payment.approved", "erased")
    memory.session("order", user="ann").delete_event(1)
    memory.set_retention(event_days={"payment.*": None, "removed": 1})
    rules = {"paymnet.approved": 2555, "removed": "default"}
    assert memory.preview_retention(event_days=rules).unused_rules == ("payment.*", "paymnet.approved")

    printed = run("retention", "set", "--message-days", "0", "--event-days", "paymnet.approved=2555", "--dry-run").out
    assert "1 event would be deleted\n  1 of type 'payment.approved'\n" in printed
    assert "no stored event has the type 'paymnet.approved'" in printed
    assert memory.retention().message_days is None


@pytest.mark.parametrize("rules", [{"a": -1}, {"a": "7"}, {"a": True}, {"a": 1.5}, {"a": []}, {"": 1}, None, 7, ["a"]])
def test_an_invalid_rule_changes_nothing(memory, rules):
    for call in (memory.set_retention, memory.preview_retention):
        with pytest.raises(Invalid, match="event_days"):
            call(message_days=0, event_days=rules)
    assert memory.retention().updated is None


@pytest.mark.parametrize("rules", [["7"], ["=7"], ["a="], ["a=-1"], ["a=1", "a=2"]])
def test_the_shell_refuses_an_invalid_or_repeated_rule(run, memory, rules):
    refused = run("retention", "set", "--message-days", "0", *(f"--event-days={rule}" for rule in rules))
    assert (refused.code, "--event-days" in refused.err) == (2, True)
    assert memory.retention().updated is None


def test_the_number_of_rules_is_limited_across_changes_and_restarts(data):
    with Memory(data, model="hashing") as memory:
        memory.set_retention(event_days={f"type.{number}": 7 for number in range(MAX_EVENT_RULES)})
    with Memory(data, model="hashing") as memory:
        for call in (memory.set_retention, memory.preview_retention):
            with pytest.raises(Invalid, match="at most 1,000 rules"):
                call(message_days=0, event_days=PAYMENTS)
        assert memory.retention().message_days is None
        assert len(memory.set_retention(event_days=PAYMENTS | {"type.0": "default"}).event_days) == MAX_EVENT_RULES


def test_http_uses_the_names_of_its_route(tmp_path):
    with open_app(tmp_path) as app:
        admin, ann, other = app.connect("acme"), app.connect("acme", "ann"), app.connect("other")
        assert ann("POST", "/events", {"session": "run", "type": "debug"}).is_success
        rules = {"debug": 0, "paid": None}
        assert ann("PATCH", ROUTE, {"eventDays": rules}).status_code == 403
        assert "eventDays" in admin("PATCH", ROUTE, {"messageDays": 0, "event_days": rules}).text
        assert "eventDays: each period must be" in admin("PATCH", ROUTE, {"eventDays": {"debug": "soon"}}).text

        assert admin("PATCH", ROUTE, {"eventDays": rules}).json()["eventDays"] == rules
        assert admin("PATCH", ROUTE, {"messageDays": 30}).json()["eventDays"] == rules
        assert "eventDays" not in other("GET", ROUTE).json()
        preview = admin("POST", f"{ROUTE}/preview", {}).json()
        assert (preview["events"], preview["eventTypes"], preview["unusedRules"]) == (1, {"debug": 1}, ["paid"])


def test_a_restore_adds_and_removes_the_rules_that_changed_after_the_backup(run, tmp_path, memory):
    add_events(memory, "order", "ann", "payment.approved", "debug", "tool.result")
    memory.set_retention(message_days=0, event_days={"debug": None, "tool.result": 7})
    run("backup", str(tmp_path / "backup.tar"))
    memory.set_retention(event_days=PAYMENTS | {"debug": "default"})
    erasures, restored = tmp_path / "erasures.jsonl", tmp_path / "restored"
    run("erasures", "list", str(erasures))

    assert run("restore", str(tmp_path / "backup.tar"), "--erasures", str(erasures), where=restored).code == 0
    run("retention", "sweep", where=restored)
    with Memory(restored, model="hashing") as copy:
        assert copy.retention().event_days == PAYMENTS | {"tool.result": 7}
        assert [event.type for event in copy.events()] == ["payment.approved", "tool.result"]


def test_the_nightly_report_counts_by_rule_and_names_no_other_type(run, data, monkeypatch):
    with Memory(data, model="hashing") as memory:
        add_events(memory, "order", "ann", "debug", "debug", "payment.approved", "diagnosed.ann")
        memory.set_retention(message_days=1, event_days=PAYMENTS | {"debug": 0})
        until((data / "last-sweep").exists)
    pass_days(monkeypatch, 3)
    with Memory(data, model="hashing") as memory:
        until(lambda: (data / NIGHTS).exists() and (data / NIGHTS).read_text())
        assert [event.type for event in memory.events()] == ["payment.approved"]
    assert "3 events of local (2 of type 'debug')" in run("retention", "report").out
    assert "diagnosed" not in (data / NIGHTS).read_text()

"""Replicas and session readers that follow the feed over HTTP, through erasures and a restore."""

import json
import runpy
import sqlite3
from contextlib import closing, contextmanager
from pathlib import Path

import httpx2
import jsonschema
import pytest

from mnemolog import Memory
from mnemolog.cli.main import main
from tests.support.audit.follower import Follower
from tests.support.served_folder import serve_folder

pytestmark = pytest.mark.unit
EXAMPLE = Path(__file__).parents[4] / "examples" / "follow_changes.py"
EVENTS = """
    SELECT person, name, session_id, sequence, created, type, body, agent FROM events JOIN sessions ON id = session_id
"""


@contextmanager
def connect(folder):
    with serve_folder(folder) as url, Memory(url) as memory, httpx2.Client(base_url=url, trust_env=False) as http:
        yield memory, http


def operate(folder, *arguments):
    assert main([*map(str, arguments), "--data", str(folder)]) == 0


def compare_example(memory, file):
    """Run the example, and compare its copy with the service."""
    with closing(sqlite3.connect(file)) as copy:
        runpy.run_path(str(EXAMPLE))["catch_up"](memory, copy)
        events = sorted(copy.execute(EVENTS))
        assert copy.execute("SELECT count(*) FROM events").fetchone() == (len(events),)
        assert dict(copy.execute("SELECT id, text FROM memories")) == {one.id: one.text for one in memory.iterate()}

    assert events == sorted(
        (e.user, e.session, e.session_id, e.sequence, e.created.isoformat(), e.type, json.dumps(e.body), e.agent)
        for e in memory.events()
    )


def test_feed_replicas_stay_in_sync_through_updates_deletions_and_a_restore(tmp_path, caplog):
    data, restored, copy = tmp_path / "data", tmp_path / "restored", tmp_path / "copy.db"
    follower = Follower(lambda cursor: http.get("/audit/changes", params={"after": cursor, "limit": 2}).json())
    with connect(data) as (memory, http):
        for user in ("ann", "bob", "cy", "ida"):
            memory.add(f"{user} rows.", user=user)
            memory.session("order", user=user).add_many([{"type": "paid", "body": {"by": user}}] * 3)
        order = memory.session("order", user="ann")
        memory.session("order", user="ann", agent="clerk").add(
            "imported", {"a": 1}, created="2021-03-04T05:06:07+01:00"
        )
        compare_example(memory, copy)
        assert len(follower.catch_up().list_events("ida")) == 3

        wrong = order.add("wrong")
        compare_example(memory, copy)
        undone = memory.undo(writer=wrong.writer, since=wrong.stored).apply()
        compare_example(memory, copy)
        memory.undo(of=undone.id).apply()
        compare_example(memory, copy)
        memory.undo(writer=wrong.writer, since=wrong.stored).apply()

        order.update(0, type="refunded", body={"b": 2})
        order.delete_event(1)
        memory.forget(user="ida")
        (bobs,), (cys,) = memory.sessions(user="bob"), memory.sessions(user="cy")
        http.delete(f"/api/v2/memory/{bobs.space}/sessions/{bobs.id}/").raise_for_status()
        http.delete(f"/api/v2/memory/{cys.space}/").raise_for_status()
        compare_example(memory, copy)
        assert follower.catch_up().list_events("ida") == []

        operate(data, "backup", tmp_path / "backup.tar")
        before_backup = follower.cursor
        memory.add("This is lost.", user="ann")
        lost = order.add_many([{"type": "lost"}] * 3)[-1]
        compare_example(memory, copy)
        follower.catch_up()

    operate(restored, "restore", tmp_path / "backup.tar", "--force")
    with connect(restored) as (memory, http):
        order = memory.session("order", user="ann")
        assert not order.events(after=lost.sequence, session_id=lost.session_id)
        assert "a backup was restored" in caplog.text

        order.add_many([{"type": "new"}] * 20)  # The log grows past the lost cursor.
        live = http.get("/audit/changes", headers={"accept": "text/event-stream", "last-event-id": follower.cursor})
        assert (live.status_code, live.json()["reason"]) == (400, "start-again")
        assert follower.fetch("misspelled")["reason"] == "invalid"
        assert [entry["fields"]["type"] for entry in follower.fetch(before_backup)["entries"]] == ["new", "new"]

        compare_example(memory, copy)
        copied_types = [event["type"] for event in follower.catch_up().list_events("ann")]
        assert (copied_types, follower.restarts) == ([event.type for event in order.events()], 1)


def test_every_change_of_an_undo_has_its_id_and_is_found_by_what_it_did(tmp_path):
    with connect(tmp_path) as (memory, http):
        memory.add("Ann rows.", user="ann")
        memory.conversation("chat", user="ann").add("user", "Hello.")
        event = memory.session("order", user="ann").add("paid")
        undo = memory.undo(writer=event.writer, user="ann").apply()
        reversal = memory.undo(of=undo.id, user="ann").apply()

        def find(**query):
            steps = [entry["undo"] for entry in http.get("/audit/changes", params=query).json()["entries"]]
            return sorted((step["item"], step["action"], step.get("type"), step["id"]) for step in steps)

        withdrawn = [("event", "withdrawn", "paid", undo.id), ("message", "withdrawn", None, undo.id)]
        assert find(find="withdrawn") == withdrawn
        assert find(find=undo.id) == sorted([*withdrawn, ("memory", "retired", None, undo.id)])
        assert find(what="event-withdrawn") == withdrawn[:1]
        assert find(what="event-reinstated") == [("event", "reinstated", "paid", reversal.id)]
        assert len(find(what="event-updated")) == 2
        assert len(find(find="undo")) == 6


def test_the_openapi_document_describes_every_field_of_an_entry(tmp_path):
    with connect(tmp_path) as (memory, http):
        kept = memory.add("Ann rows.", user="ann", metadata={"a": 1})
        memory.update(kept.id, text="Ann sails.")
        memory.retire(kept.id)
        memory.restore(kept.id)
        memory.delete(memory.add("Ann swims.", user="ann").id)
        call = {"id": "1", "type": "function", "function": {"name": "pay", "arguments": "{}"}}
        memory.conversation("chat", user="ann").add("assistant", "Paying.", metadata={"tool_calls": [call]})
        memory.session("order", user="ann").add("paid", {"large": 2**70})
        memory.undo(conversation="chat", user="ann").apply()
        memory.set_retention(message_days=3)
        entries = http.get("/audit/changes?after=start").json()["entries"]
        entries += http.get("/audit/changes?after=start&shape=copy").json()["entries"]
        document = http.get("/openapi.json").json()

    schemas = document["components"]["schemas"]
    reference = schemas["Changes"]["properties"]["entries"]["items"]
    schemas["FeedEntry"]["additionalProperties"] = False
    jsonschema.validate(entries, {"items": reference, "components": document["components"]})
    fields = {entry["what"]: entry.get("fields") for entry in entries}
    assert fields["message-added"]["content"] == "Paying."
    assert fields["event-appended"]["body"] == {"large": 2**70}
    assert fields["memory-restored"] is not None

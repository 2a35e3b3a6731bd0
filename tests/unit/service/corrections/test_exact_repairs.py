"""An undo takes back a bad deploy exactly: it waits for the backlog, and takes only what was selected."""

import asyncio
import json
import random
import sys
import uuid
from datetime import UTC, datetime

import pytest

from mnemolog import Memory
from mnemolog.cli.main import main
from mnemolog.client import Invalid, TooLarge, Unavailable
from mnemolog.domain.values.ids import proposal_id
from mnemolog.folder.deployment import FolderDeployment
from mnemolog.service.context import Context, Principal
from mnemolog.service.corrections import undo_leftovers
from mnemolog.service.erasure.cutoff import Cutoffs
from mnemolog.service.learning.sessions import ACTOR
from tests.support.over_http import expect, open_app, open_session

pytestmark = pytest.mark.unit
SINCE = "2020-01-01"


@pytest.fixture(autouse=True)
def _use_hashing(monkeypatch):
    monkeypatch.setenv("MNEMOLOG_MODEL", "hashing")


@pytest.fixture(scope="module")
def app(tmp_path_factory):
    with open_app(tmp_path_factory.mktemp("repairs")) as opened:
        yield opened


def list_ids(events):
    return {f"{event.session_id}/{event.sequence}" for event in events}


def test_an_undo_withdraws_what_events_lists_and_its_reversal_restores_that(tmp_path):
    dice = random.Random(178)
    with Memory(tmp_path, actor="old") as old, Memory(tmp_path, actor="new") as memory:
        memory.add("Ann likes tea.", user="ann")
        memory.conversation("chat", user="ann").add("user", "Hello.")
        for _ in range(30):
            names = {"user": dice.choice(["ann", "bob"]), "agent": dice.choice(["shop", "bank"])}
            session = dice.choice([old, memory]).session(dice.choice("ab"), **names)
            event = session.add(dice.choice(["paid", "sent", "lost"]), {"sum": dice.randrange(5)})
            if dice.random() < 0.2:
                memory.session(event.session, **names).update(event.sequence, body={"sum": dice.randrange(5)})
        before = memory.events()

        changes = conflicts = 0
        for _ in range(20):
            options = {
                "writer": dice.choice(["old", "new"]),
                "user": "ann",
                "agent": "shop",
                "until": dice.choice(before[15:]).stored,
                "type": dice.choice(["paid", ("sent", "lost")]),
            }
            filters = {name: value for name, value in options.items() if dice.random() < 0.4}
            conditions = [{"body.sum": {"$lt": 3}}, {"session": "a"}, {"stored": {"$gte": before[9].stored}}]
            filters |= {"since": dice.choice(before[:15]).stored, "where": dice.choice(conditions)}
            listed = list_ids(memory.events(**filters))

            undone = memory.undo(**filters).apply()
            taken, kept = {change.id for change in undone.changes}, {conflict.id for conflict in undone.conflicts}
            assert taken == listed - kept, filters
            assert kept <= listed
            assert list_ids(memory.events()) == list_ids(before) - taken
            if taken:
                assert {change.id for change in memory.undo(of=undone.id).apply().changes} == taken
            assert memory.events() == before
            changes, conflicts = changes + len(taken), conflicts + len(kept)
        assert changes > conflicts > 0


def test_the_limit_counts_only_matches_and_the_shell_takes_the_filters(tmp_path, monkeypatch, capsys):
    monkeypatch.setattr(undo_leftovers, "UNDO_LIMIT", 3)
    with Memory(tmp_path, actor="shop") as memory:
        memory.session("run", user="ann").add_many({"type": "paid", "body": {"sum": n}} for n in range(6))
        with pytest.raises(TooLarge):
            memory.undo(writer="shop", type="paid")
        for wrong in ({}, {"since": SINCE, "conversation": "chat"}, {"writer": "shop", "where": {"sum": 1}}):
            with pytest.raises(Invalid):
                memory.undo(type="paid", **wrong)

        filters = ["--type", "paid", "--type", "sent", "--where", '{"body.sum": {"$gt": 3}}', "--since", SINCE]
        assert main(["undo", *filters, "--apply", "--json", "--data", str(tmp_path)]) == 0
        assert len(json.loads(capsys.readouterr().out)["changes"]) == 2
        assert [event.body["sum"] for event in memory.events()] == [0, 1, 2, 3]


@pytest.mark.parametrize("other", [{"agent": "bank"}, {"user": "bob"}, {"type": "sent"}, {"sum": 0}], ids=str)
def test_events_that_one_filter_excludes_count_for_neither_the_limit_nor_the_id(monkeypatch, other):
    def add(user="ann", agent="shop", **fields):
        memory.session("run", user=user, agent=agent).add(fields.get("type", "paid"), {"sum": fields.get("sum", 1)})

    monkeypatch.setattr(undo_leftovers, "UNDO_LIMIT", 1)
    filters = {"user": "ann", "agent": "shop", "type": "paid", "where": {"body.sum": 1}, "since": SINCE}
    with Memory(":memory:") as memory:
        add()
        first = memory.undo(**filters)
        add(**other)
        second = memory.undo(**filters)
    assert (second.id, len(second.changes)) == (first.id, 1)


def test_the_preview_prints_a_duration_as_a_fixed_time(tmp_path, capsys):
    with Memory(tmp_path, actor="shop") as memory:
        memory.session("run", user="ann").add("paid", {"sum": 1})
        command = ["undo", "--type", "paid", "--data", str(tmp_path)]
        assert main([*command, "--since", "2h"]) == 0
        printed = capsys.readouterr().out.rpartition("with: ")[2].split()
        assert printed[0] == "--since"
        assert datetime.fromisoformat(printed[1]) < memory.events()[0].created
        assert main([*command, *printed]) == 0
        assert not memory.events()


def test_an_undo_without_filters_keeps_its_id(app):
    plan = expect(app.connect("acme")("POST", "/undo/preview", {"writer": "shop", "until": "2020-01-01T00:00:00Z"}))
    request = {"writer": "shop", "conversation": None, "since": None, "until": plan["until"]}
    request |= dict.fromkeys(["user", "agent", "of"])
    assert plan["id"] == proposal_id("undo", "acme", json.dumps(request, separators=(",", ":")))


@pytest.mark.parametrize("is_hidden", [False, True])
@pytest.mark.parametrize("filters", [{}, {"where": {"body.content": "6666"}}])
def test_an_undo_retires_what_was_extracted_from_its_events(app, is_hidden, filters):
    tenant = uuid.uuid4().hex
    staff, faulty = app.connect(tenant), app.connect(tenant)
    strategy = {"type": "extract_memories", "trigger": {"eventCount": 100}}
    space, session = open_session(staff, "fay", lifecycleStrategies=[strategy])
    path = f"/api/v2/memory/{space}/sessions/{session}/"
    extractor = Context(Principal(tenant, ACTOR, rights=frozenset({"program"})))
    for number, (send, text) in enumerate([(staff, "tea"), (faulty, "6666")]):
        expect(send("POST", f"{path}events/", {"body": {"content": text}, "emitter": {"type": "user", "id": "fay"}}))
        fields = {"key": f"session/{session}/{number}", "metadata": {"session": session, "events": [number]}}
        app.run(app.services.call(extractor, "memories.add", {"user": "fay", "text": text, **fields}))
    writer = expect(staff("GET", "/audit/replay?user=fay"))["events"][-1]["writer"]
    if is_hidden:
        expect(staff("DELETE", path))

    def list_texts():
        return sorted(item["text"] for item in expect(staff("GET", "/memories?user=fay"))["items"])

    request = {"writer": writer, **filters}
    plan = expect(staff("POST", "/undo/preview", request))
    for _ in range(2):
        assert expect(staff("POST", "/undo", request | {"until": plan["until"]}))["id"] == plan["id"]
        assert list_texts() == ["tea"]
    expect(staff("POST", "/undo", {"of": plan["id"]}))
    assert list_texts() == ["6666", "tea"]


def test_a_memory_stays_retired_while_another_undo_holds_one_of_its_events(app):
    tenant = uuid.uuid4().hex
    staff = app.connect(tenant)
    strategy = {"type": "extract_memories", "trigger": {"eventCount": 100}}
    space, session = open_session(staff, "fay", lifecycleStrategies=[strategy])
    for text in ("tea", "6666"):
        event = {"body": {"content": text}, "emitter": {"type": "user", "id": "fay"}}
        expect(staff("POST", f"/api/v2/memory/{space}/sessions/{session}/events/", event))
    extractor = Context(Principal(tenant, ACTOR, rights=frozenset({"program"})))
    fields = {"key": f"session/{session}/0", "metadata": {"session": session, "events": [0, 1]}}
    app.run(app.services.call(extractor, "memories.add", {"user": "fay", "text": "tea 6666", **fields}))

    def list_texts():
        return [item["text"] for item in expect(staff("GET", "/memories?user=fay"))["items"]]

    requests = [
        {"since": "2020-01-01T00:00:00Z", "user": "fay", "where": {"body.content": text}} for text in ("tea", "6666")
    ]
    first, second = (expect(staff("POST", "/undo", request))["id"] for request in requests)
    reversal = expect(staff("POST", "/undo", {"of": first}))
    assert ([conflict["reason"] for conflict in reversal["conflicts"]], list_texts()) == (["echo"], [])

    expect(staff("POST", "/undo", {"of": second}))
    expect(staff("POST", "/undo", {"of": first}))
    assert list_texts() == ["tea 6666"]


def test_unnamed_programs_have_their_own_writers_but_share_retries(tmp_path, monkeypatch):
    def add(script, kind, **options):
        monkeypatch.setattr(sys, "argv", [script])
        with Memory(tmp_path, **options) as memory:
            return memory.session("run", user="kim").add(kind, idempotency_key=kind)

    old = add("judge.py", "started", actor="anonymous")  # the writer that 0.13.0 records
    scored, paid = add("/srv/judge.py", "scored"), add("/srv/billing/__main__.py", "paid")
    assert (scored.writer, paid.writer) == ("anonymous/judge", "anonymous/billing")
    assert [add("-c", kind).sequence for kind in ("started", "scored")] == [old.sequence, scored.sequence]

    with Memory(tmp_path) as memory:
        plan = memory.undo(writer=scored.writer)
        assert "`actor=`" in plan.warnings[0]
        plan.apply()
        assert [event.type for event in memory.events()] == ["started", "paid"]


class LaggingInbox:
    """An inbox that always has two records waiting. Each check lets the routers forward `step` records."""

    forwarded, step = 0, 1

    async def read_backlog(self):
        return [self.forwarded + 2]

    async def count_waiting(self, ends):
        self.forwarded += self.step
        return max(0, ends[0] - self.forwarded)


@pytest.fixture
def inbox(monkeypatch):
    lagging = LaggingInbox()
    monkeypatch.setattr(FolderDeployment, "inbox", lagging)
    return lagging


def test_a_steady_lag_does_not_block_a_plan_and_the_shell_shows_the_wait(tmp_path, inbox, capsys):
    with Memory(tmp_path) as memory:
        memory.add("The code is hunter2.", user="ann")
        assert main(["forget", "--user", "ann", "--containing", "hunter2", "--apply", "--data", str(tmp_path)]) == 0
        assert (inbox.forwarded, memory.count(user="ann")) == (2, 0)
    assert "waiting for the inbox" in capsys.readouterr().err


def test_a_stalled_inbox_fails_plans_but_not_edits_or_reversals(tmp_path, inbox):
    inbox.step = 2
    with Memory(tmp_path, patience=0) as memory:
        chat = memory.conversation("chat", user="ann")
        question = chat.add("user", "Hello.")
        undone = memory.undo(conversation="chat", user="ann").apply()

        inbox.step = 0
        with pytest.raises(Unavailable, match="routers are behind"):
            memory.undo(type="paid", since=datetime.now(UTC))
        with pytest.raises(Unavailable, match="routers are behind"):
            memory.plan_erasure(user="ann", containing="Hello")
        assert memory.undo(of=undone.id).apply().changes
        assert chat.begin_turn("Hi.", edits=question.id).question.text == "Hi."


def test_lagging_views_are_named_and_their_cutoff_is_kept(app, monkeypatch):
    send, request = app.connect(uuid.uuid4().hex), {"user": "ann", "containing": "tea"}
    take = Cutoffs.take

    async def take_ahead(self, command_ends):
        return [end + 1 for end in await take(self, command_ends)]

    monkeypatch.setattr(Cutoffs, "take", take_ahead)
    monkeypatch.setattr(Cutoffs, "catch_up", lambda *_: asyncio.sleep(0, result=False))
    refused = send("POST", "/forget/preview", request)
    assert (refused.status_code, refused.json()["stage"], refused.json()["waiting"]) == (503, "views", 1)

    expect(send("POST", "/memories", {"user": "ann", "text": "Likes tea."}))
    assert len(expect(send("POST", "/forget/preview", request | {"cutoff": refused.json()["cutoff"]}))["items"]) == 1


def test_a_user_without_data_is_erased_anyway_if_rejected_events_cannot_be_read(tmp_path, monkeypatch):
    monkeypatch.setattr(FolderDeployment, "has_rejected_events", lambda *_: asyncio.sleep(0))
    with open_app(tmp_path) as opened:
        send = opened.connect("acme")
        for _ in range(2):
            assert send("DELETE", "/people/zoe", **{"idempotency-key": "1"}).status_code == 404
        assert [erasure["kind"] for erasure in expect(send("GET", "/audit/erasures"))["items"]] == ["person"] * 2


def test_a_cutoff_beyond_the_end_of_the_log_does_not_block_a_plan(app):
    request = {"user": "ann", "containing": "tea", "cutoff": f"views-{10**18}-7"}
    assert expect(app.connect(uuid.uuid4().hex)("POST", "/forget/preview", request))["items"] == []

"""`Memory.changes` on a folder and over HTTP: its entries, filters, cursors and reconnections."""

import asyncio
import random
import socket
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, aclosing, contextmanager
from datetime import UTC, datetime, timedelta

import httpx2
import pytest

from mnemolog import AsyncMemory, Memory
from mnemolog.cli.main import main
from mnemolog.client import Invalid, MnemologError, StartAgain, Unavailable
from mnemolog.client import changes as client_changes
from mnemolog.service.audit import change_feed
from tests.support.audit.follower import EventCopy
from tests.support.served_folder import serve_folder
from tests.support.waiting import until

pytestmark = pytest.mark.unit


@contextmanager
def open_folder(folder):
    with Memory(folder, model="hashing") as memory:
        yield memory


@contextmanager
def open_server(folder):
    with serve_folder(folder) as url, Memory(url) as memory:
        yield memory


@pytest.fixture(params=[open_folder, open_server], ids=["folder", "http"])
def connect(request):
    return request.param


@pytest.fixture
def memory(connect, tmp_path):
    with connect(tmp_path) as memory:
        yield memory


def test_an_entry_identifies_its_item_and_has_the_event_that_queries_return(memory):
    order = memory.session("order", user="ann", agent="clerk")
    paid = order.add("paid", {"sum": 2**70, "note": "é\u2028"}, created="2021-03-04T05:06:07+01:00")
    sent = order.add("sent")
    entry = memory.add("Ann rows.", user="ann")
    message = memory.conversation("chat", user="ann").add("user", "Hello.")
    changes = list(memory.changes())

    assert [change.event for change in changes if change.event] == [paid, sent] == list(memory.events())
    assert [(change.what, change.kind, change.id, change.sequence) for change in changes[1:]] == [
        ("session-created", "session", paid.session_id, None),
        ("event-appended", "event", paid.session_id, 0),
        ("event-appended", "event", paid.session_id, 1),
        ("memory-added", "memory", entry.id, None),
        ("message-added", "message", message.id, None),
    ]
    assert [change.fields["content"] for change in changes[-2:]] == ["Ann rows.", "Hello."]
    assert (changes[3].time, changes[3].user, changes[-1].agent) == (sent.updated, "ann", "assistant")
    assert not any(change.removed for change in changes)
    assert list(memory.changes(after="now")) == []

    updated = order.update(0, type="refunded")
    order.delete_event(1)
    update, deletion, *_ = memory.changes(after=changes[-1].cursor)
    assert (update.event, update.fields) == (updated, {"type": "refunded"})
    assert (deletion.removed, deletion.id, deletion.sequence, deletion.event) == (True, paid.session_id, 1, None)
    assert [change.event for change in memory.changes() if change.event] == [updated, updated]


def test_every_cursor_continues_right_after_its_entry_even_inside_an_erasure(memory, monkeypatch):
    monkeypatch.setattr(client_changes, "PAGE", 3)
    for user in ("ann", "bob"):
        memory.session("order", user=user).add_many([{"type": "paid", "body": {"by": user}}] * 4)
    memory.forget(user="bob")

    def read(after):
        return [change for change in memory.changes(after=after) if change.kind in {"session", "event"}]

    changes = until(
        lambda: read("start"), accept=lambda found: (found[-1].kind, found[-1].what) == ("session", "erased")
    )
    assert [change.sequence for change in changes if change.removed and change.kind == "event"] == [0, 1, 2, 3]
    assert "bob" not in repr(changes)

    def find_wrong_cursors():
        changes = read("start")
        return [change for number, change in enumerate(changes, start=1) if read(change.cursor) != changes[number:]]

    # Cursors identify the tenant's newest fact, so they differ between reads while the eraser is still writing.
    until(find_wrong_cursors, accept=lambda wrong: not wrong)


def test_filters_select_entries_however_far_apart_they_are(memory, monkeypatch):
    monkeypatch.setattr(change_feed, "_RECORDS_PER_READ", 2)
    monkeypatch.setattr(change_feed, "_MAX_POLL_READS", 2)  # Most pages are now empty.
    memory.session("noise", user="ann").add_many([{"type": "step"}] * 20)
    paid = memory.session("order", user="ann").add("paid", {"city": "Zürich"})
    memory.session("noise", user="ann").add_many([{"type": "step"}] * 20)
    entry = memory.add("Ann rows.", user="ann")

    def select(**filters):
        return [change.event or change.id for change in memory.changes(**filters)]

    assert select(type="paid") == select(find="ZÜRICH") == [paid]
    assert select(stream=paid.session_id) == [paid.session_id, paid]
    assert select(what="memory-added") == select(what=("memory-added", "memory-updated")) == [entry.id]
    assert select(what="event-appended", since=paid.updated, until=paid.updated) == [paid]
    assert select(writer="token/nobody") == select(since=datetime.now(UTC) + timedelta(days=1)) == []
    assert select(writer=next(memory.changes()).writer) == select()


def test_a_request_for_a_copy_does_bounded_work_and_says_whether_more_follows(tmp_path, monkeypatch):
    monkeypatch.setattr(change_feed, "_RECORDS_PER_READ", 2)
    monkeypatch.setattr(change_feed, "_MAX_POLL_READS", 2)
    with serve_folder(tmp_path) as url, Memory(url) as memory, httpx2.Client(base_url=url, trust_env=False) as http:
        memory.session("order", user="ann").add_many([{"type": "step"}] * 10 + [{"type": "paid"}])
        page = http.get("/audit/changes?after=start&type=paid&shape=copy").json()
        assert (page["entries"], page["more"]) == ([], True)

        # Other followers take an empty page to mean that they have caught up.
        page = http.get("/audit/changes?after=start&type=paid").json()
        assert [entry["fields"]["type"] for entry in page["entries"]] == ["paid"]
        assert "after=start" in http.get("/audit/changes?shape=copy").text


@pytest.mark.parametrize(
    ("arguments", "complaint"),
    [
        ({"after": "misspelled"}, "cursor"),
        ({"after": ""}, "cursor"),
        ({"after": 7}, "after: must be"),
        ({"what": "event-added"}, "event-appended"),
        ({"what": []}, "what: must be"),
        ({"what": [7]}, "what: must be"),
        ({"since": "2025-02-01", "until": "2025-01-01"}, "since must not be later"),
    ],
)
def test_a_wrong_argument_is_refused_even_when_following(memory, arguments, complaint):
    with pytest.raises(Invalid, match=complaint):
        next(memory.changes(follow=True, **arguments))


def test_an_async_follower_receives_new_events_until_the_client_is_closed(tmp_path):
    async def follow():
        async with AsyncMemory(tmp_path, model="hashing") as memory:
            order = memory.session("order", user="ann")
            first = await order.add("paid")
            async with aclosing(memory.changes(what="event-appended", follow=True)) as feed:
                assert (await anext(feed)).event == first
                waiting = asyncio.ensure_future(anext(feed))
                second = await order.add("sent")
                assert (await waiting).event == second

                await memory.close()
                with pytest.raises(MnemologError, match="closed"):
                    await anext(feed)

    asyncio.run(follow())


def test_a_follower_outlasts_an_outage_that_is_longer_than_its_patience(tmp_path, caplog):
    with ThreadPoolExecutor() as threads, ExitStack() as stack:
        with serve_folder(tmp_path) as url:
            memory = stack.enter_context(Memory(url, patience=0))
            first = memory.session("order", user="ann").add("paid")
            feed = memory.changes(what="event-appended", follow=True)
            assert next(feed).event == first

        waiting = threads.submit(next, feed)
        until(lambda: "the change feed is interrupted" in caplog.text)
        with pytest.raises(Unavailable):
            next(memory.changes())
        with open_folder(tmp_path) as meanwhile:
            second = meanwhile.session("order", user="ann").add("sent")
        with serve_folder(tmp_path, listen_on=httpx2.URL(url).port):
            assert waiting.result(120).event == second


def test_following_an_address_without_a_server_fails_at_once():
    with socket.socket() as reserved:
        reserved.bind(("127.0.0.1", 0))
        with Memory(f"http://127.0.0.1:{reserved.getsockname()[1]}") as memory, pytest.raises(Unavailable):
            next(memory.changes(follow=True))


def write_at_random(memory, dice, copy):
    """Append, update, delete, withdraw, reinstate and erase, while the copy reads a few entries now and then."""
    for _ in range(25):
        user = dice.choice(["ann", "bob", "cy"])
        session = memory.session(dice.choice(["order", "run"]), user=user)
        event = dice.choice(session.events() or [None])
        action = dice.choice(["add", "update", "delete"]) if event else "add"
        if action == "add":
            session.add_many([{"type": "paid", "body": {"n": dice.random()}}] * dice.randint(1, 4))
            memory.add(f"Number {dice.random()}.", user=user, key="number")
        elif action == "update":
            session.update(event.sequence, **dice.choice([{"type": "void"}, {"body": {"m": dice.random()}}]))
        else:
            session.delete_event(event.sequence)
        copy.read(memory, limit=dice.randrange(8))

    for is_reversed in (True, False):
        first, *_ = memory.session("deploy", user="ann").add_many([{"type": "wrong"}] * 3)
        copy.read(memory)
        undone = memory.undo(writer=first.writer, since=first.stored).apply()
        copy.compare(memory)
        assert first not in copy.events.values()
        if is_reversed:
            memory.undo(of=undone.id).apply()
            copy.compare(memory)
            assert first in copy.events.values()
    memory.forget(user="bob")


def test_guarantee_5_a_copy_equals_the_service_after_changes_a_restart_and_a_restore(connect, tmp_path):
    data, restored, backup = tmp_path / "data", tmp_path / "restored", tmp_path / "backup.tar"
    dice, copy = random.Random(1), EventCopy()
    with connect(data) as memory:
        write_at_random(memory, dice, copy)

    with connect(data) as memory:
        write_at_random(memory, dice, copy)
        copy.compare(memory)
        assert main(["backup", str(backup), "--data", str(data)]) == 0
        memory.session("lost", user="ida").add("paid")
        copy.compare(memory)
    assert {"event-updated", "memory-updated", "erased"} <= copy.kinds

    assert main(["restore", str(backup), "--force", "--data", str(restored)]) == 0
    with connect(restored) as memory:
        memory.session("new", user="ida").add_many([{"type": "paid"}] * 10)  # The log grows past the lost cursor.
        with pytest.raises(StartAgain, match="empty your copy"):
            next(memory.changes(after=copy.cursor, follow=True))
        copy = EventCopy()
        write_at_random(memory, dice, copy)
        copy.compare(memory)

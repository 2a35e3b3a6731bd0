"""Who wrote an event, and when it was stored."""

import pytest

from mnemolog import Memory, SessionEvent
from mnemolog.client import Invalid
from mnemolog.service.events import event_pages

pytestmark = pytest.mark.unit


@pytest.fixture
def judge(memory, folder, user):
    with Memory(folder, model="hashing", actor=f"judge/{user}") as opened:
        yield opened


def test_an_edit_keeps_the_writer_and_the_time_of_storing(memory, judge, user, order):
    added = judge.session("order-7", user=user).add("scored", created="2024-05-16T10:00Z")
    assert order.events() == [added]
    assert (added.writer, added.stored, added.withdrawn) == (f"judge/{user}", added.updated, False)

    edited = order.update(added.sequence, type="rescored")
    assert (edited.writer, edited.stored) == (added.writer, added.stored)
    assert edited.created < edited.stored < edited.updated
    assert memory.replay(user=user).events == memory.events(user=user, since=added.stored, until=added.stored)


def test_every_query_filters_by_writer_across_pages(memory, judge, user, order, monkeypatch):
    monkeypatch.setattr(event_pages, "_MAX_SCANNED", 3)
    scored = []
    for _ in range(3):
        scored.append(judge.session("order-7", user=user).add("scored"))
        order.add_many([{"type": "scored"}] * 5)

    writer = f"judge/{user}"
    assert memory.events(writer=writer, since=scored[0].stored) == order.events(writer=writer) == scored
    assert memory.for_user(user).events(writer=writer, type="scored", limit=2) == scored[:2]
    assert order.events(writer=writer, last=2) == scored[1:]
    assert order.events(where={"writer": writer, "stored": {"$gt": scored[0].stored}}) == scored[1:]
    assert order.events(writer="judge") == []


def test_a_folders_publisher_writes_as_its_actor(judge, user, order):
    with judge.publisher() as publisher:
        publisher.outcome(publisher.publish(SessionEvent(user=user, session="order-7", type="scored")))
    assert [event.writer for event in order.events()] == [f"judge/{user}"]


@pytest.mark.parametrize(
    "actor", ["", " ", "a\nb", pytest.param("x" * 5_000, id="long"), 7, "operator/cli", "worker/retention", "token/t1"]
)
def test_an_actor_cannot_be_blank_or_reserved(tmp_path, actor):
    with pytest.raises(Invalid, match="actor: expected a program's name"):
        Memory(tmp_path / "data", actor=actor)
    assert not (tmp_path / "data").exists()


def test_a_server_names_the_writer_itself():
    with pytest.raises(Invalid, match="actor can only be used with a folder"):
        Memory("http://localhost:1", token="t", actor="judge")

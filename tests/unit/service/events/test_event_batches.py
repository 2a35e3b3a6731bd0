"""Several events are appended to a session atomically."""

import pytest

from mnemolog import MemoryEvent, SessionEvent, producers
from mnemolog.client import Conflict, Invalid, NotFound, TooLarge

pytestmark = pytest.mark.unit
TWO = [{"type": "placed", "body": {"sum": 7}, "agent": None}, {"type": "paid", "agent": "billing"}]


def make_event(**fields):
    return SessionEvent(**{"user": "ida", "session": "order-7", "type": "note"} | fields)


def test_a_single_expected_sequence_number_guards_the_whole_batch(memory, user, order):
    assert order.add_many(TWO, expected=0) == order.events()
    with pytest.raises(Conflict):
        order.add_many(TWO, expected=1)

    batch = [make_event(user=user, expected=2), make_event(user=user)]
    with memory.publisher() as publisher:
        won, lost = publisher.outcomes([publisher.publish(batch), publisher.publish(batch)])
    assert [fact.sequence for fact in won.result.facts] == [2, 3]
    assert lost.result.reason == "version-mismatch"
    assert [event.agent for event in order.events()] == ["shop", "billing", "assistant", "assistant"]


@pytest.mark.parametrize(
    ("events", "error"),
    [
        (None, Invalid),
        ([], Invalid),
        (TWO[0], Invalid),
        (TWO * 101, Invalid),
        ([*TWO, {"type": ""}], Invalid),
        ([*TWO, {"type": "note", "session": "another"}], Invalid),
        ([*TWO, {"type": "note", "body": {"text": "x" * (1 << 20)}}], TooLarge),
        ([{"type": "note", "body": {"text": "x" * 900_000}}] * 5, TooLarge),
    ],
)
def test_guarantee_2_a_rejected_batch_stores_nothing(memory, user, order, events, error):
    with pytest.raises(error):
        order.add_many(events)
    assert memory.for_user(user).export()["spaces"] == []


@pytest.mark.parametrize(
    ("second", "message"),
    [
        (make_event(user="other"), "same user and session"),
        (make_event(session="other"), "same user and session"),
        (make_event(expected=1), "on the first event"),
        (make_event(session_id="other"), "on the first event"),
        (MemoryEvent(user="ida", text="Likes tea."), "one by one"),
    ],
)
def test_guarantee_10_a_publisher_rejects_a_batch_of_incompatible_events(memory, second, message):
    with memory.publisher() as publisher, pytest.raises(producers.Invalid, match=message):
        publisher.publish([make_event(), second])


def test_guarantee_3_a_retried_batch_is_stored_once_even_after_an_erasure(memory, user, order):
    stored = order.add_many(TWO, expected=0, idempotency_key=user)
    assert order.add_many(TWO, expected=0, idempotency_key=user) == stored
    for other in (TWO[:1], TWO[::-1], TWO * 2):
        with pytest.raises(Invalid, match="another request"):
            order.add_many(other, idempotency_key=user)

    for erase, remaining in ((lambda: order.delete_event(0), stored[1:]), (lambda: memory.forget(user=user), [])):
        erase()
        with pytest.raises(NotFound, match="has been erased"):
            order.add_many(TWO, idempotency_key=user)
        assert order.events() == remaining

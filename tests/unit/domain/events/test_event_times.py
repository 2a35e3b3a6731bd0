"""A delayed event keeps its date, and otherwise behaves like one that arrived on time."""

import json

import pytest

from mnemolog.domain.codec import decode_command, encode_command
from mnemolog.domain.decider import decide
from mnemolog.domain.events.inbox import admit_record
from mnemolog.domain.values.records import CommandRecord, Position
from mnemolog.domain.values.rules import Rules
from mnemolog.domain.values.times import DAY, SECOND, from_text, to_text
from tests.support.given import given

pytestmark = pytest.mark.unit
ARRIVAL = from_text("2026-03-01T12:00:00Z")
DATA = {
    "events.add.v1": {"session": "s", "type": "paid"},
    "memories.add.v1": {"text": "Likes tea.", "key": "drink"},
    "conversations.add.v1": {"conversation": "c", "messages": [{"role": "user", "text": "I fly tomorrow."}]},
}


def store(kind="conversations.add.v1", *, waited=0, rules=None, **attributes):
    """Return the fact that stores an event that has waited in the inbox for so many µs."""
    rules = rules or Rules(learning=True)
    event = {"specversion": "1.0", "id": "1", "source": "agent/shop", "tenant": "acme", "type": kind, **attributes}
    record = CommandRecord("", {}, json.dumps(event | {"data": {"user": "ann", **DATA[kind]}}).encode(), 0, ARRIVAL)
    envelope = decode_command(encode_command(admit_record(record, bytes(32), rules)))
    sealed = decide(given().state, envelope, ARRIVAL + waited, Position(0, 0), rules)
    return next(fact for fact, _ in sealed if hasattr(fact.payload, "created"))


@pytest.mark.parametrize("kind", DATA)
def test_data_that_waited_in_the_inbox_is_dated_by_its_arrival_and_aged_from_its_storage(kind):
    fact = store(kind, waited=DAY)
    assert fact.payload.created == to_text(ARRIVAL)
    assert fact.time >= ARRIVAL + DAY
    assert store(kind, waited=SECOND).payload.created is None
    assert store(kind, waited=DAY, rules=Rules(event_times=False)).payload.created is None


def test_a_delayed_message_is_still_learned_from():
    message = store(waited=DAY).payload
    assert (message.learn, message.delayed) == (True, True)


@pytest.mark.parametrize(
    ("time", "created"),
    [
        ("2026-03-01t10:00:00.123456789z", "2026-03-01T10:00:00.123456Z"),
        ("2026-03-01T12:00:00+02:00", "2026-03-01T10:00:00.000000Z"),
        *((time, to_text(ARRIVAL)) for time in ("2027-01-01T00:00:00Z", "9999-12-31T23:59:59-08:00")),
        *((time, to_text(ARRIVAL)) for time in ("2026-03-01T10:00:00", "0001-01-01T00:00:00Z", "yesterday", 17)),
    ],
)
def test_an_events_time_is_used_if_it_is_a_definite_moment_before_the_arrival(time, created):
    assert store(waited=DAY, time=time).payload.created == created

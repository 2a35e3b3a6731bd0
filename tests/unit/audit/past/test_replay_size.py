"""Expired events do not count towards a replay's size limit, even before Kafka has compacted them."""

import asyncio

import pytest

from mnemolog import Memory
from mnemolog.audit.past import user_slots
from mnemolog.audit.past.state_at import Moment
from mnemolog.client import TooLarge
from mnemolog.domain.values.streams import own_id
from tests.support.audit.routes import audits_of
from tests.support.pipeline import Pipeline
from tests.support.sample_commands import add_event, expire

pytestmark = pytest.mark.unit


def test_erasures_have_a_separate_size_limit_in_a_replay(monkeypatch):
    pipeline = Pipeline()
    session = own_id(pipeline.decide(add_event(), "acme").facts[-1].stream)
    pipeline.say(*[add_event()] * 11)
    pipeline.say(*(expire("session", session, pipeline.now, sequence=sequence) for sequence in range(10)))

    def replay():
        return asyncio.run(audits_of(pipeline).replay("acme", "u1", Moment(), ())).state

    monkeypatch.setattr(user_slots, "MAX_FACTS", 4)  # the space, the session and two events
    assert [row.sequence for row in replay().rows if row.kind == "event"] == [10, 11]

    monkeypatch.setattr(user_slots, "MAX_ERASED_MIB", 0)
    with pytest.raises(user_slots.ReplayTooLarge, match="erasures take up"):
        replay()


def test_the_erasure_of_a_whole_session_counts_towards_the_limit_on_erasures(monkeypatch):
    monkeypatch.setattr(user_slots, "MAX_ERASED_MIB", 0)
    with Memory(":memory:", model="hashing") as memory:
        session = memory.session("run", user="ida")
        session.add("tick")
        assert len(memory.replay(user="ida").events) == 1

        session.delete()
        with pytest.raises(TooLarge, match="erasures take up"):
            memory.replay(user="ida")

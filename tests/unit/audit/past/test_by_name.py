"""Replaying a session or conversation reads only its own facts, and lists only erasures that could belong to it."""

import asyncio
from contextlib import nullcontext

import pytest

from mnemolog.audit.fact_index import FactIndex
from mnemolog.audit.past import user_slots
from mnemolog.audit.past.state_at import Moment
from mnemolog.audit.service import LogAudits
from mnemolog.domain.ports.audit import AuditQuestion
from mnemolog.domain.values.streams import own_id
from mnemolog.domain.values.times import DAY, to_text
from mnemolog.projections.named_streams import NameLookup
from mnemolog.projections.projector import project
from tests.support import sample_commands as commands
from tests.support.pipeline import Pipeline

pytestmark = pytest.mark.unit


class BusyUser(Pipeline):
    """Ann has a session and a conversation named `small`, among `others` of each kind before and after them."""

    def __init__(self, others):
        super().__init__(2)
        self.add_others(range(others))
        self.before_small = self.now + 500
        self.session = self.add_session("small", 3)
        self.say(commands.add_messages("one", "two", group="small"), commands.add_message(agent="cat", group="small"))
        self.other_session = self.add_session("other", 1)
        self.say(commands.add_message(group="other"))
        self.moment = self.now + 500
        self.add_others(range(others, 2 * others))
        self.say(commands.erase("session", self.other_session), commands.delete_conversation(group="other"))
        self.records_read = 0

    def add_session(self, name, count):
        return own_id(self.decide(commands.add_event(name, "ann", count=count), "acme").facts[-1].stream)

    def add_others(self, numbers):
        for number in numbers:
            self.add_session(f"run-{number}", 10)
            self.say(commands.add_messages(*"0123456789", group=f"chat-{number}"))

    async def facts_counted(self, *arguments):
        records = await type(self.log).facts(self.log, *arguments)
        self.records_read += len(records)
        return records

    def replay(self, how, time, session=None, conversation=None):
        """Replay the state through `memory.replay` or the CLI, with or without views."""
        self.project()
        self.log.facts = self.facts_counted
        store = None if how == "command without views" else self.store
        index, names = FactIndex(store, self.partitions), store and NameLookup(store, self.partitions)
        audits = LogAudits(lambda: nullcontext(self.log), index, project, None, names)
        if how == "call":
            return asyncio.run(audits.replay_named("acme", "ann", Moment(time=time), session, conversation)).state
        question = AuditQuestion("acme", invoker="ann", session=session, conversation=conversation)
        return asyncio.run(audits.open_state(question, "2999-01-01" if time is None else to_text(time))).state


def list_kinds(state):
    return [row.kind for row in state.rows]


@pytest.mark.parametrize("how", ["call", "command"])
@pytest.mark.parametrize("is_past", [False, True])
@pytest.mark.parametrize(
    ("names", "kinds"),
    [({"session": "small"}, ["session", *["event"] * 3]), ({"conversation": "small"}, ["message"] * 3)],
)
def test_replay_cost_does_not_grow_with_the_users_unrelated_data(how, is_past, names, kinds):
    costs = []
    for others in (2, 20):
        user = BusyUser(others)
        state = user.replay(how, user.moment if is_past else None, **names)
        assert (list_kinds(state), state.lost) == (kinds, [])
        costs.append(user.records_read)
    assert costs[1] <= 1.5 * costs[0]


def test_replaying_an_unknown_name_does_not_scan_the_log():
    user = BusyUser(20)
    assert not user.replay("call", None, session="typo", conversation="typo").rows
    assert user.records_read < 20


@pytest.mark.parametrize("how", ["call", "command", "command without views"])
def test_a_replay_lists_the_erasure_of_a_name_that_was_later_reused(how, monkeypatch):
    monkeypatch.setattr(user_slots, "MAX_FACTS", 10)  # Only the replayed facts count towards the limit.
    user = BusyUser(2)
    user.add_session("other", 2)

    state = user.replay(how, user.moment, session="other")
    assert not state.rows
    assert {(own_id(lost.stream), lost.owned) for lost in state.lost} == {(user.other_session, False)}
    assert len(user.replay(how, user.moment, conversation="other").lost) == 1
    assert list_kinds(user.replay(how, None, session="other")) == ["session", "event", "event"]
    assert not user.replay(how, user.moment, session="small", conversation="small").lost
    assert not user.replay(how, user.before_small, session="small").rows


@pytest.mark.parametrize("how", ["call", "command", "command without views"])
def test_a_deleted_session_can_be_replayed_as_of_an_earlier_time(how):
    user = BusyUser(1)
    user.say(commands.hide("session", user.session))
    assert list_kinds(user.replay(how, user.moment, session="small")) == ["session", *["event"] * 3]


@pytest.mark.parametrize("how", ["call", "command", "command without views"])
def test_an_erased_events_timestamp_is_inferred_from_neighbouring_facts(how):
    user = BusyUser(20)
    user.add_session("small", 1)
    user.now += 2 * DAY  # An erasure keeps the timestamps of only the last day's facts.
    for sequence in (2, 3):
        user.say(commands.expire("session", user.session, user.now, sequence=sequence))

    (lost,) = user.replay(how, user.moment, session="small").lost
    assert (lost.subject, lost.sure) == ("event/2", True)
    assert how == "command without views" or user.records_read < 200

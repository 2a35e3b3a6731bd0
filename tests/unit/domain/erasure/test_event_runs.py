"""How the sequencer expires several events of a session with one fact."""

import pytest

from mnemolog.domain.aggregates.session import SessionErased
from mnemolog.domain.erasure import ranges
from mnemolog.domain.values.outcomes import Reason
from tests.support.given import given
from tests.support.sample_commands import add_event, delete_event, delete_session, expire

pytestmark = pytest.mark.unit


@pytest.fixture
def story():
    return given(add_event(), add_event(), add_event())


def expire_run(story, *sequences, cutoff=None):
    return story.when(expire("session", story.id("session"), cutoff or story.now, sequences=sequences))


@pytest.mark.parametrize("erase_limit", [3, 500], ids=["long session", "short session"])
def test_guarantee_1_bulk_expiry_erases_all_facts_of_its_events_and_keeps_the_numbering(
    story, monkeypatch, erase_limit
):
    monkeypatch.setattr(ranges, "ERASE_LIMIT", erase_limit)
    story.when(delete_event(story.id("space"), story.id("session"), 0))

    erased = expire_run(story, 1, 0, 1).only(SessionErased)
    assert story.facts[0].subject == "event/0"
    assert [fact.subject for fact in erased.took] == ["event/0", "event/1", "event/0"]
    assert erased.events == 1
    assert story.when(add_event()).facts[0].subject == "event/3"


def test_expiring_the_last_events_also_erases_the_session(story):
    session = story.id("session")
    expire_run(story, 0)
    assert expire_run(story, 1, 2).only(SessionErased).ended
    assert story.facts[0].subject == session


def test_a_soft_deleted_session_keeps_its_grace_period(story):
    story.when(delete_session(story.id("space"), story.id("session")))
    assert not expire_run(story, 0, 1, 2).only(SessionErased).ended


def test_a_bulk_expiry_with_an_invalid_event_is_rejected_entirely(story, monkeypatch):
    young = story.when(add_event()).facts[0]
    expire_run(story, 0, 3, cutoff=young.time).refused(Reason.NOT_DUE)
    expire_run(story, 0, 4).refused(Reason.NOT_FOUND)
    monkeypatch.setattr(ranges, "ERASE_LIMIT", 2)
    expire_run(story, 0, 1, 2).refused(Reason.TOO_LARGE)


@pytest.mark.parametrize("target", [{"sequence": 0}, {"sequences": [0]}])
@pytest.mark.parametrize("is_hidden", [False, True])
def test_guarantee_7_an_expired_event_is_subtracted_from_its_sessions_counters_once(target, is_hidden):
    story = given(add_event(count=3))
    tokens_each = story.body(story.stream("session")).tokens // 3
    if is_hidden:
        assert story.when(delete_event(story.id("space"), story.id("session"), 0)).facts
    assert story.when(expire("session", story.id("session"), story.now + 500, **target)).facts

    session = story.body(story.stream("session"))
    assert (session.events, session.tokens) == (2, 2 * tokens_each)

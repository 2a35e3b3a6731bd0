"""How the sequencer handles named sessions: creation, conflicts, retries and expiry."""

from itertools import count

import pytest
from pydantic import ValidationError

from mnemolog.domain.aggregates.named_session import AddEvent, find_slot
from mnemolog.domain.aggregates.session import EventAppended, EventDeleted, SessionCreated, SessionErased
from mnemolog.domain.aggregates.session_commands import NamedEventChange
from mnemolog.domain.aggregates.space import SpaceCreated
from mnemolog.domain.erasure import ranges
from mnemolog.domain.references import NO_PARTICIPANT
from mnemolog.domain.sharing import SHARED
from mnemolog.domain.values.outcomes import Reason
from mnemolog.domain.values.times import DAY
from tests.support import sample_commands as commands
from tests.support.given import given
from tests.support.sample_commands import add_event, erase, expire

pytestmark = pytest.mark.unit
NEIGHBOUR = next(user for user in map(str, count()) if find_slot("acme", user) == find_slot("acme", "u1"))
BY_AGENT = {"body": {"content": "Hello"}, "emitter": {"type": "agent"}}


def inside(make, *arguments, **fields):
    return lambda story: make(story.id("space"), story.id("session"), *arguments, **fields)


def expire_event(story, sequence=0, cutoff=None):
    return expire("session", story.id("session"), cutoff or story.now, sequence=sequence)


def test_an_event_creates_only_the_space_and_session_that_are_missing():
    story = given().when(add_event("a")).then(SpaceCreated, SessionCreated, EventAppended)
    assert story.facts[1].payload.lifecycle_strategies == []
    story.when(add_event("b")).then(SessionCreated, EventAppended)
    assert story.when(add_event("a")).then(EventAppended).facts[0].subject == "event/1"


def test_guarantee_4_a_sequence_conflict_reports_the_next_expected_number():
    story = given().when(add_event(expected=1)).refused(Reason.VERSION_MISMATCH, "next one is 0")
    story.when(add_event(expected=0)).when(add_event(expected=0)).refused(Reason.VERSION_MISMATCH, "next one is 1")


def test_a_deleted_event_causes_no_conflict():
    story = given(add_event(), add_event(), inside(commands.delete_event, 1))
    assert story.when(add_event(expected=1)).facts[0].subject == "event/2"


def test_guarantee_3_idempotency_keys_are_scoped_to_their_user():
    story = given().when(add_event(), key="K")
    first = story.facts[-1:]
    story.when(expire_event).then(SessionErased)

    assert story.when(add_event(user=NEIGHBOUR), key="K").facts
    story.when(add_event(), key="K").repeated(first)
    story.when(add_event("another"), key="K").refused(Reason.KEY_REUSED)


def test_guarantee_3_an_old_key_counts_as_a_retry_only_while_its_event_is_stored():
    story = given().when(add_event(), key="K")
    first = story.facts[-1:]
    story.when(add_event(), key="K", at=story.now + 2 * DAY).repeated(first)

    story = given().when(add_event(), key="K")
    story.when(erase("session", story.id("session"))).when(add_event(), key="K").repeated(first)
    story.when(add_event(), key="K", at=story.now + 2 * DAY).refused(Reason.KEY_REUSED, "over a day ago")


def test_an_sdk_event_records_the_user_even_after_a_strategy_is_set():
    strategies = [{"type": "soft_delete", "trigger": {"ttl": 60}}]
    story = given(add_event(), inside(commands.update_session, lifecycle_strategies=strategies))
    assert story.when(inside(commands.append_events, BY_AGENT)).only(EventAppended).user == "u1"


def test_an_sdk_session_keeps_its_own_rules_next_to_named_sessions():
    story = given(add_event(), lambda story: commands.create_session(story.id("space"), deduplication_key="sdk"))

    assert story.when(inside(commands.append_events, BY_AGENT)).only(EventAppended).user is None
    story.when(add_event("sdk")).refused(Reason.KEY_TAKEN)
    story.when(expire_event).refused(Reason.NOT_FOUND)
    change = NamedEventChange(named=True, sequence_id=0, body={})
    story.when(inside(commands.update_events, change)).refused(Reason.INVALID, "body.content")
    with pytest.raises(ValidationError, match=r"\nparts\.0\.body\n.*body\.content"):
        inside(commands.update_events, {"sequence_id": 0, "body": {}})(story)


def test_an_event_expires_with_all_its_versions_based_on_its_creation_time():
    story = given(add_event())
    written = story.facts[-1].time
    story.when(inside(commands.update_events, commands.change(0, "later")), at=written + DAY)

    story.when(expire_event(story, cutoff=written)).refused(Reason.NOT_DUE)
    erased = story.when(expire_event(story, cutoff=written + 1)).only(SessionErased)
    assert (len(erased.took), erased.events, erased.tokens, erased.next) == (2, 0, 0, 1)


def test_an_expired_event_with_many_versions_is_hidden_and_erased_without_a_grace_period(monkeypatch):
    monkeypatch.setattr(ranges, "ERASE_LIMIT", 2)
    story = given(add_event(), *[inside(commands.update_events, commands.change(0, "later"))] * 2)
    story.when(expire_event).then(EventDeleted, SessionErased)

    rest = ranges.EraseTarget(kind="session", id=story.id("session"), entry="event/0", cutoff=0)
    erased = story.when(ranges.EraseRange(target=rest)).only(SessionErased)
    assert (erased.left, erased.events) == (False, 0)


@pytest.mark.parametrize("kind", ["session", "space"])
def test_an_erase_if_empty_command_is_rejected_once_the_container_has_content(kind):
    story = given(add_event())
    erasure = ranges.Erase(target=ranges.ThingTarget(kind=kind, id=story.id(kind), if_empty=True))
    story.when(erasure).refused(Reason.NOT_FOUND, "no empty")


def test_an_event_of_an_unknown_session_cannot_expire():
    story = given(add_event())
    story.when(expire("session", story.id("space"), story.now, sequence=0)).refused(Reason.NOT_FOUND)


@pytest.mark.parametrize("user", ["client/sb", SHARED, NO_PARTICIPANT])
def test_guarantee_10_a_reserved_name_can_have_no_events(user):
    with pytest.raises(ValidationError, match="reserved"):
        add_event(user=user)


def test_guarantee_10_the_events_of_one_command_belong_to_one_session():
    first, second = add_event("a"), add_event("b")
    with pytest.raises(ValidationError, match="same session"):
        AddEvent(target=first.target, parts=first.parts + second.parts)


def test_only_the_erasure_of_a_whole_session_records_its_fingerprint():
    story = given().when(commands.set_retention(message_days=0)).when(add_event(count=2))
    fingerprint = story.facts[1].payload.fingerprint
    assert not story.when(expire_event).only(SessionErased).fingerprint
    assert story.when(erase("session", story.id("session"))).facts[-1].payload.fingerprint == fingerprint != ""

"""Decisions about sessions: numbering, versions, tokens, batches, participants and keys."""

from __future__ import annotations

import pytest
from pydantic import ValidationError

from mnemolog.domain.aggregates.session import (
    EventAppended,
    EventDeleted,
    EventUpdated,
    SessionCreated,
    SessionDeleted,
    SessionErased,
    SessionUpdated,
)
from mnemolog.domain.aggregates.space import SpaceCreated
from mnemolog.domain.aggregates.state import EventToken, SessionState
from mnemolog.domain.values.ids import slot_in, slot_of
from mnemolog.domain.values.outcomes import Reason
from mnemolog.domain.values.rules import Rules
from mnemolog.domain.values.times import to_text
from tests.support.given import NOON, Story, given
from tests.support.sample_commands import (
    append_events,
    change,
    create_session,
    create_space,
    delete_event,
    delete_session,
    delete_space,
    erase_range,
    event,
    update_events,
    update_session,
)

pytestmark = pytest.mark.unit


def opened(rules: Rules | None = None) -> Story:
    """Create a space and a session."""
    return given(create_space(), lambda s: create_session(s.id("space")), rules=rules)


def ids(story: Story) -> tuple[str, str]:
    return story.id("space"), story.id("session")


def state(story: Story) -> SessionState:
    """Return the session's state."""
    found = story.state.stream(story.stream("session"))
    assert found is not None
    assert isinstance(found.body, SessionState)
    return found.body


# ---- opening ---------------------------------------------------------------------------------------------------------


def test_a_session_is_opened_at_version_1_with_the_default_strategy() -> None:
    story = given(create_space()).when(
        lambda s: create_session(s.id("space"), description="d", metadata={"b": 1, "a": None})
    )
    story.then(
        SessionCreated(
            space=story.id("space"),
            participants=["p1"],
            lifecycle_strategies=[{"type": "soft_delete", "trigger": {"ttl": 15_552_000}}],
            description="d",
            metadata={"b": 1, "a": None},
        )
    )
    assert state(story).version == 1
    assert state(story).created == story.now


def test_a_session_lives_in_the_slot_of_its_space() -> None:
    """A single writer handles a space and everything in it."""
    story = opened()
    assert len({fact.slot for fact, _ in story.log}) == 1


def test_a_deduplication_key_is_unique_within_its_space_and_freed_by_deletion() -> None:
    story = given(create_space(), lambda s: create_session(s.id("space"), deduplication_key="K"))
    space, first = ids(story)
    story.when(create_session(space, deduplication_key="K")).refused(Reason.KEY_TAKEN)
    assert story.result.existing == first  # type: ignore[union-attr]
    story.when(create_space()).then(SpaceCreated)
    story.when(create_session(story.id("space"), deduplication_key="K")).then(SessionCreated)
    story.when(delete_session(space, first)).then(SessionDeleted)
    story.when(create_session(space, deduplication_key="K")).then(SessionCreated)
    story.when(erase_range("session", first), by="worker/eraser").then(SessionErased)
    story.when(create_session(space, deduplication_key="K")).refused(Reason.KEY_TAKEN)


@pytest.mark.parametrize(("user", "tenant"), [("u2", "acme"), ("u1", "evil")])
def test_guarantee_8_another_users_or_tenants_space_is_not_found(user: str, tenant: str) -> None:
    story = opened()
    space, session = ids(story)
    commands = [
        create_session(space, user),
        update_session(space, session, user=user, description="x"),
        delete_session(space, session, user),
        append_events(space, session, user=user),
        update_events(space, session, change(0, "x"), user=user),
        delete_event(space, session, 0, user),
    ]
    for command in commands:
        story.when(command, tenant=tenant).refused(Reason.NOT_FOUND, "no memory space with this id")


def test_a_session_is_found_only_in_its_own_space() -> None:
    keys: dict[int, str] = {}
    twins = next(
        (keys[slot], key)
        for key in map(str, range(4_096))
        if (slot := slot_of("acme", "u1", key)) in keys or keys.update({slot: key})
    )
    story = given(
        create_space(deduplication_key=twins[0]),
        lambda s: create_session(s.id("space")),
        create_space(deduplication_key=twins[1]),
    )
    own, other, session = story.id("space", 0), story.id("space", 1), story.id("session")
    assert slot_in(own) == slot_in(other)
    story.when(append_events(other, session)).refused(Reason.NOT_FOUND, "no session")
    story.when(append_events(own, session)).then(EventAppended)


def test_a_hidden_session_or_space_rejects_writes() -> None:
    story = opened()
    space, session = ids(story)
    story.when(append_events(space, session)).then(EventAppended)
    story.when(delete_session(space, session)).then(SessionDeleted)
    for command in (
        append_events(space, session),
        update_events(space, session, change(0, "x")),
        delete_event(space, session, 0),
        update_session(space, session, description="x"),
        delete_session(space, session),
    ):
        story.when(command).refused(Reason.NOT_FOUND, "no session")
    story.when(create_session(space)).then(SessionCreated)
    story.when(delete_space(space))
    story.when(append_events(space, story.id("session"))).refused(Reason.NOT_FOUND, "no memory space")


# ---- events ----------------------------------------------------------------------------------------------------------


def test_guarantee_1_events_are_numbered_in_log_order() -> None:
    story = opened()
    space, session = ids(story)
    for count in (1, 3, 1, 200, 2):
        story.when(append_events(space, session, *[event(f"e{n}") for n in range(count)])).then(
            *[EventAppended] * count
        )
    facts = [fact for fact, _ in story.log if fact.stream == story.stream("session")]
    assert [fact.version for fact in facts] == list(range(208))
    assert [fact.subject for fact in facts[1:]] == [f"event/{n}" for n in range(207)]
    assert [fact.time for fact in facts] == sorted({fact.time for fact in facts})
    assert [fact.ordinal for fact, _ in story.log] == list(range(209))


def test_guarantee_1_a_sequence_id_is_not_used_again_after_deletion_and_erasure() -> None:
    story = opened()
    space, session = ids(story)
    story.when(append_events(space, session, event("a"), event("b")))
    story.when(delete_event(space, session, 1)).then(EventDeleted)
    story.when(erase_range("session", session, "event/1"), by="worker/eraser").then(SessionErased)
    story.when(append_events(space, session)).then(EventAppended)
    assert story.facts[0].subject == "event/2"


def test_guarantee_2_a_batch_is_stored_completely_or_not_at_all() -> None:
    story = opened()
    space, session = ids(story)
    story.when(append_events(space, session, event("a"), event("b"), event("c")))
    before = len(story.log)
    story.when(append_events(space, session, event("d"), event("e", by="stranger"))).refused(Reason.NOT_PARTICIPANT)
    story.when(update_events(space, session, change(0, "x"), change(9, "x"))).refused(Reason.NOT_FOUND, "event 9")
    stale = change(1, "x", created_at=to_text(NOON))
    story.when(update_events(space, session, change(0, "x"), stale)).refused(Reason.STALE_EVENT)
    assert len(story.log) == before
    story.when(update_events(space, session, change(2, "x"), change(0, "y"))).then(EventUpdated, EventUpdated)
    assert [(f.nth, f.of, f.subject) for f in story.facts] == [(0, 2, "event/2"), (1, 2, "event/0")]


def test_a_user_event_must_come_from_a_participant() -> None:
    """Emitters of other types may have any id, or none."""
    story = opened()
    space, session = ids(story)
    for stranger in (event(by="stranger"), event(by=None)):
        story.when(append_events(space, session, stranger)).refused(Reason.NOT_PARTICIPANT)
    story.when(append_events(space, session, event(kind="agent", by="anyone"), event(kind="agent", by=None)))
    story.then(
        EventAppended(body={"content": "hi"}, type="message", emitter={"type": "agent", "id": "anyone"}, tokens=1),
        EventAppended(body={"content": "hi"}, type="message", emitter={"type": "agent"}, tokens=1),
    )
    foreign = change(0, emitter={"type": "user", "id": "stranger"})
    story.when(update_events(space, session, foreign)).refused(Reason.NOT_PARTICIPANT)


def test_the_token_count_follows_appends_updates_and_deletions() -> None:
    story = opened()
    space, session = ids(story)
    story.when(append_events(space, session, event("abcde"), event("é" * 8)))
    assert [f.payload.tokens for f in story.facts if isinstance(f.payload, EventAppended)] == [2, 4]
    story.when(update_events(space, session, change(0, "x" * 40))).then(
        EventUpdated(body={"content": "x" * 40}, tokens=10)
    )
    story.when(update_events(space, session, change(1, type="note"))).then(EventUpdated(type="note"))
    assert (state(story).events, state(story).tokens) == (2, 14)
    story.when(delete_event(space, session, 0))
    assert (state(story).events, state(story).tokens, state(story).next) == (1, 4, 2)


def test_a_deleted_event_cannot_be_updated_or_deleted_again() -> None:
    story = opened()
    space, session = ids(story)
    story.when(append_events(space, session)).when(delete_event(space, session, 0)).then(EventDeleted)
    story.when(delete_event(space, session, 0)).refused(Reason.NOT_FOUND)
    story.when(update_events(space, session, change(0, "x"))).refused(Reason.NOT_FOUND)
    assert state(story).version == 1


# ---- concurrency -----------------------------------------------------------------------------------------------------


def test_guarantee_4_only_one_of_many_updates_with_the_same_version_wins() -> None:
    story = opened()
    space, session = ids(story)
    answers = []
    for n in range(8):
        story.when(update_session(space, session, 1, description=f"writer {n}"))
        answers.append(isinstance(story.result, list))
        if n:
            story.refused(Reason.VERSION_MISMATCH, "Session version mismatch: expected 1, current 2")
    assert answers == [True] + [False] * 7
    assert state(story).version == 2


def test_guarantee_4_only_one_of_many_updates_with_the_same_event_token_wins() -> None:
    story = opened()
    space, session = ids(story)
    story.when(append_events(space, session))
    token = to_text(story.facts[0].time)
    story.when(update_events(space, session, change(0, "x", created_at=token))).then(EventUpdated)
    following = to_text(story.facts[0].time)
    for _ in range(7):
        story.when(update_events(space, session, change(0, "x", created_at=token))).refused(Reason.STALE_EVENT)
    story.when(update_events(space, session, change(0, "x", created_at=following))).then(EventUpdated)


def test_guarantee_4_tokens_stay_unique_when_the_clock_is_set_back() -> None:
    """Timestamps increase strictly within a stream."""
    story = opened()
    space, session = ids(story)
    story.when(append_events(space, session), at=NOON + 500)
    tokens = [story.facts[0].time]
    for _ in range(3):
        story.when(update_events(space, session, change(0, "x")), at=NOON - 10**9)
        tokens.append(story.facts[0].time)
    assert tokens == [tokens[0] + n for n in range(4)]


def test_guarantee_4_200_interleaved_appends_are_all_stored_in_sequence() -> None:
    story = opened()
    space, session = ids(story)
    seen = [story.when(append_events(space, session)).facts[0].subject for _ in range(25) for _ in range(8)]
    assert seen == [f"event/{n}" for n in range(200)]


@pytest.mark.parametrize("zone", ["Z", "+00:00", ""])
def test_an_event_token_matches_in_any_time_format(zone: str) -> None:
    """A time without a zone is read as UTC."""
    story = opened()
    space, session = ids(story)
    story.when(append_events(space, session))
    token = to_text(story.facts[0].time).removesuffix("Z") + zone
    story.when(update_events(space, session, change(0, "x", created_at=token))).then(EventUpdated)


def test_a_token_that_is_not_a_time_is_invalid_rather_than_stale() -> None:
    story = opened()
    space, session = ids(story)
    story.when(append_events(space, session))
    story.when(update_events(space, session, change(0, "x", created_at="yesterday"))).refused(Reason.INVALID)


def test_session_updates_increase_the_version_and_events_do_not() -> None:
    """`If-Match` compares only session updates. Without a version, the last writer wins."""
    story = opened()
    space, session = ids(story)
    story.when(append_events(space, session)).when(update_events(space, session, change(0, "x")))
    story.when(update_session(space, session, 1, metadata=None)).then(SessionUpdated(version=2, metadata=None))
    story.when(update_session(space, session, description="y")).then(SessionUpdated(version=3, description="y"))


# ---- form ------------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("count", [0, 201])
def test_guarantee_10_a_batch_has_1_to_200_items(count: int) -> None:
    with pytest.raises(ValidationError):
        append_events("s", "t", *[event()] * count) if count else append_events("s", "t").model_validate(
            {"target": {"space": "s", "session": "t", "user": "u"}, "parts": []}
        )


def test_guarantee_10_a_batch_cannot_change_the_same_event_twice() -> None:
    """The order of two changes to one event would be ambiguous."""
    with pytest.raises(ValidationError, match="twice"):
        update_events("s", "t", change(1, "x"), change(1, "y"))


@pytest.mark.parametrize("content", [None, 5, "", "x" * 100_001, ["x"]])
def test_guarantee_10_an_event_needs_content_of_1_to_100000_characters(content: object) -> None:
    with pytest.raises(ValidationError, match=r"body\.content"):
        event(content)  # type: ignore[arg-type]


def test_guarantee_10_an_empty_change_or_a_removed_emitter_is_rejected() -> None:
    with pytest.raises(ValidationError, match="to change"):
        change(0, created_at=to_text(NOON))
    with pytest.raises(ValidationError, match="replaced, not removed"):
        change(0, emitter=None)


def test_guarantee_10_a_sequence_id_must_fit_in_every_store() -> None:
    story = opened()
    story.when(update_events(*ids(story), change((1 << 53) - 1, "x"))).refused(Reason.NOT_FOUND)
    story.when(delete_event(*ids(story), (1 << 53) - 1)).refused(Reason.NOT_FOUND)
    for make_command in (lambda: change(1 << 53, "x"), lambda: delete_event(*ids(story), 1 << 53)):
        with pytest.raises(ValidationError, match="less than"):
            make_command()


def test_the_state_contains_no_caller_text() -> None:
    """The state stores only 16-byte hashes."""
    story = given(create_space("a-user"), lambda s: create_session(s.id("space"), "a-user", deduplication_key="a-key"))
    space, session = ids(story)
    story.when(append_events(space, session, event("a-content", type="a-type"), user="a-user"))
    found = repr(story.state._new.streams) + repr(story.state._new.keys) + repr(story.state._new.acceptances)
    for text in ("a-user", "a-key", "p1", "a-content", "a-type"):
        assert text not in found
    assert story.state.token(story.stream("session"), 0) == EventToken(story.facts[0].time, 3, live=True)

"""Lifecycle strategies: count triggers, timers fired by worker proposals, and extractions run by agents."""

from __future__ import annotations

from typing import Any

import pytest

from mnemolog.domain.aggregates.session import (
    EventAppended,
    EventUpdated,
    SessionDeleted,
    SessionUpdated,
    StrategyExecuted,
)
from mnemolog.domain.aggregates.strategy import ExtractionCompleted, StrategyRearmed
from mnemolog.domain.values.outcomes import Reason
from mnemolog.domain.values.times import SECOND, to_text
from tests.support.given import NOON, Story, given
from tests.support.sample_commands import (
    append_events,
    change,
    complete_extraction,
    create_session,
    create_space,
    event,
    execute,
    update_events,
    update_session,
    withdraw_event,
)

pytestmark = pytest.mark.unit

WORKER = "worker/retention"
FAR = 2 * NOON


def strategy(kind: str, **trigger: Any) -> dict[str, Any]:
    return {"type": kind, "trigger": trigger}


def session(*strategies: dict[str, Any]) -> Story:
    story = given(create_space())
    return story.when(create_session(story.id("space"), lifecycle_strategies=list(strategies)))


def where(story: Story) -> tuple[str, str]:
    return story.id("space"), story.id("session")


def test_reaching_the_event_count_soft_deletes_the_session() -> None:
    """The append that reaches `eventCount` is accepted in full, and later appends are rejected."""
    story = session(strategy("soft_delete", eventCount=3))
    story.when(append_events(*where(story))).then(EventAppended)
    story.when(append_events(*where(story), event("a"), event("b"), event("c")))
    story.then(EventAppended, EventAppended, EventAppended, StrategyExecuted(type="soft_delete"), SessionDeleted)
    story.when(append_events(*where(story))).refused(Reason.NOT_FOUND)


def test_guarantee_3_an_append_that_hid_its_session_is_still_recognised_when_retried() -> None:
    """The retry is recognised although the strategy added facts that the command did not request."""
    story = session(strategy("soft_delete", eventCount=1))
    first = story.when(append_events(*where(story)), key="k").facts
    story.when(append_events(*where(story)), key="k").repeated(first)


def test_an_event_update_can_trigger_the_token_count_strategy() -> None:
    story = session(strategy("soft_delete", tokenCount=4))
    story.when(append_events(*where(story), event("x" * 12))).then(EventAppended)
    story.when(update_events(*where(story), change(0, "x" * 13)))
    story.then(EventUpdated, StrategyExecuted(type="soft_delete"), SessionDeleted)


def test_setting_a_count_that_is_already_reached_triggers_the_strategy() -> None:
    story = session(strategy("soft_delete", eventCount=5))
    story.when(append_events(*where(story), event(), event()))
    story.when(update_session(*where(story), lifecycle_strategies=[strategy("soft_delete", eventCount=2)]))
    story.then(SessionUpdated, StrategyExecuted(type="soft_delete"), SessionDeleted)


def test_a_timer_fires_at_its_deadline_and_not_before() -> None:
    """A proposal that is too early, or was made for an earlier time, postpones the timer to its deadline."""
    story = session(strategy("soft_delete", ttl=60))
    created = story.facts[0].time
    due = created + 60 * SECOND
    put_off = StrategyRearmed(type="soft_delete", due=to_text(due))
    name = story.id("session")
    story.when(execute(name, "soft_delete", due), at=due - 1, by=WORKER).then(put_off)
    story.when(execute(name, "soft_delete", due - 1), at=due, by=WORKER).refused(Reason.NOT_DUE)
    story.when(execute(name, "soft_delete", due), at=due, by=WORKER)
    story.then(StrategyExecuted(type="soft_delete"), SessionDeleted)
    story.when(execute(name, "soft_delete", due), at=due, by=WORKER).refused(Reason.NOT_FOUND)


def test_an_idle_timer_is_postponed_from_the_last_event() -> None:
    """Events do not move the timer. Instead, the last event is looked up when the timer fires."""
    story = session(strategy("soft_delete", idle=60))
    name = story.id("session")
    later = NOON + 50 * SECOND
    last = story.when(append_events(*where(story)), at=later).facts[0].time
    story.when(execute(name, "soft_delete", FAR), at=NOON + 61 * SECOND, by=WORKER)
    story.then(StrategyRearmed(type="soft_delete", due=to_text(last + 60 * SECOND)))
    story.when(execute(name, "soft_delete", FAR), at=last + 60 * SECOND, by=WORKER)
    story.then(StrategyExecuted, SessionDeleted)


def test_a_new_ttl_counts_from_the_sessions_creation() -> None:
    story = session(strategy("soft_delete", ttl=60))
    created = story.facts[0].time
    story.when(
        update_session(*where(story), lifecycle_strategies=[strategy("soft_delete", ttl=30)]), at=NOON + 40 * SECOND
    )
    due = created + 30 * SECOND
    story.when(execute(story.id("session"), "soft_delete", FAR), at=due + 11 * SECOND, by=WORKER)
    story.then(StrategyExecuted, SessionDeleted)


def test_the_earliest_of_several_timers_of_one_type_fires() -> None:
    story = session(strategy("soft_delete", ttl=60), strategy("soft_delete", ttl=30))
    due = story.facts[0].time + 30 * SECOND
    story.when(execute(story.id("session"), "soft_delete", FAR), at=due, by=WORKER).then(
        StrategyExecuted, SessionDeleted
    )


def test_a_timer_that_can_no_longer_fire_is_disabled_once() -> None:
    """A timer cannot fire if its strategy has already run or has no time trigger."""
    story = session(strategy("extract_memories", eventCount=1))
    story.when(append_events(*where(story))).then(EventAppended, StrategyExecuted(type="extract_memories"))
    name = story.id("session")
    story.when(execute(name, "extract_memories", FAR), by=WORKER)
    story.then(StrategyRearmed(type="extract_memories", due=None))
    story.when(execute(name, "extract_memories", FAR), by=WORKER).refused(Reason.NOT_DUE)


@pytest.mark.parametrize("trigger", [{"eventCount": 1}, {"ttl": 1}])
def test_a_due_extraction_deletes_nothing_until_it_is_completed(trigger: dict[str, int]) -> None:
    """An agent does the extraction. Completing it hides the session, because `softDelete` is the default."""
    story = session(strategy("extract_memories", **trigger))
    story.when(append_events(*where(story)))
    if "ttl" in trigger:
        story.when(complete_extraction(*where(story))).refused(Reason.NOT_FOUND)
        story.when(execute(story.id("session"), "extract_memories", FAR), at=NOON + 5 * SECOND, by=WORKER)
        story.then(StrategyExecuted(type="extract_memories"))
    story.when(append_events(*where(story))).then(EventAppended)
    story.when(complete_extraction(*where(story))).then(ExtractionCompleted, SessionDeleted)
    story.when(complete_extraction(*where(story))).refused(Reason.NOT_FOUND)


def test_extraction_keeps_the_session_if_soft_delete_is_disabled() -> None:
    story = session(strategy("extract_memories", eventCount=1) | {"opts": {"softDelete": False}})
    story.when(append_events(*where(story)))
    story.when(complete_extraction(*where(story))).then(ExtractionCompleted)
    story.when(append_events(*where(story))).then(EventAppended)
    story.when(complete_extraction(*where(story))).refused(Reason.NOT_FOUND)


def test_an_executed_strategy_cannot_be_changed_and_does_not_run_again() -> None:
    """Resending an executed strategy unchanged is accepted, but does not trigger it again."""
    done = strategy("extract_memories", eventCount=1)
    story = session(done)
    story.when(append_events(*where(story)))
    story.when(
        update_session(*where(story), lifecycle_strategies=[strategy("extract_memories", eventCount=9)])
    ).refused(Reason.STRATEGY_EXECUTED)
    story.when(update_session(*where(story), lifecycle_strategies=[done])).then(SessionUpdated)
    story.when(append_events(*where(story))).then(EventAppended)


def test_without_strategies_a_session_is_hidden_after_180_days() -> None:
    story = given(create_space())
    story.when(create_session(story.id("space")))
    due = story.facts[0].time + 180 * 86_400 * SECOND
    story.when(execute(story.id("session"), "soft_delete", due), at=due, by=WORKER)
    story.then(StrategyExecuted(type="soft_delete"), SessionDeleted)


def test_guarantee_8_another_tenant_cannot_execute_a_strategy_or_complete_an_extraction() -> None:
    story = session(strategy("extract_memories", eventCount=1))
    story.when(append_events(*where(story)))
    story.when(execute(story.id("session"), "extract_memories", FAR), by=WORKER, tenant="evil")
    story.refused(Reason.NOT_FOUND)
    story.when(complete_extraction(*where(story)), tenant="evil").refused(Reason.NOT_FOUND)
    story.when(complete_extraction(*where(story), user="u2")).refused(Reason.NOT_FOUND)


@pytest.mark.parametrize("write", [append_events, lambda *ids: update_events(*ids, change(0, "corrected"))])
def test_guarantee_4_an_extraction_cannot_hide_an_event_that_it_has_not_read(write) -> None:
    story = session(strategy("extract_memories", eventCount=2))
    read_through = story.when(append_events(*where(story), event(), event())).facts[1].time
    (newer,) = story.when(write(*where(story))).facts

    story.when(complete_extraction(*where(story), through=to_text(read_through))).refused(Reason.STALE_EVENT)
    story.when(complete_extraction(*where(story), through=to_text(newer.time)))
    story.then(ExtractionCompleted, SessionDeleted)


def test_a_withdrawn_event_does_not_keep_an_extraction_from_completing() -> None:
    story = session(strategy("extract_memories", eventCount=2))
    read_through = story.when(append_events(*where(story), event(), event())).facts[0].time
    story.when(update_events(*where(story), withdraw_event(1)))
    story.when(complete_extraction(*where(story), through=to_text(read_through)))
    story.then(ExtractionCompleted, SessionDeleted)

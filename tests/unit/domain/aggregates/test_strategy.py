"""Validation of lifecycle strategies, and when they may be replaced."""

from __future__ import annotations

from typing import Any

import pytest
from pydantic import ValidationError

from mnemolog.domain.aggregates.session import SessionCreated, SessionUpdated, StrategyExecuted
from mnemolog.domain.aggregates.state import DecisionContext, Draft, SessionState
from mnemolog.domain.aggregates.strategy import check_strategy
from mnemolog.domain.codec import seal
from mnemolog.domain.fold import evolve
from mnemolog.domain.integrity.hash_chain import start
from mnemolog.domain.values.outcomes import Reason
from mnemolog.domain.values.records import Position
from mnemolog.domain.values.rules import Rules, count_tokens
from tests.support.given import Story, given
from tests.support.sample_commands import create_session, create_space, update_session

pytestmark = pytest.mark.unit

SOFT = {"type": "soft_delete", "trigger": {"ttl": 60}}
NEVER = {"type": "soft_delete", "trigger": {"never": True}}
COUNT = {"type": "extract_memories", "trigger": {"eventCount": 3}, "opts": {"softDelete": True, "agentId": "a"}}


@pytest.mark.parametrize(
    "strategy",
    [
        SOFT,
        COUNT,
        {"type": "soft_delete", "trigger": {"ttl": 63_072_000, "idle": None}, "opts": None},
        {"type": "extract_memories", "trigger": {"tokenCount": 100_000_000}},
        {"type": "extract_memories", "trigger": {"idle": 1}, "opts": {"metadata": {"x": [1]}}},
    ],
)
def test_strategies_are_kept_as_they_were_written(strategy: dict[str, Any]) -> None:
    story = given(create_space(), lambda s: create_session(s.id("space"), lifecycle_strategies=[strategy]))
    assert story.only(SessionCreated).lifecycle_strategies == [strategy]


@pytest.mark.parametrize(
    "strategy",
    [
        {},
        {"type": "soft_delete"},
        {"type": "soft_delete", "trigger": {}},
        {"type": "soft_delete", "trigger": {"ttl": 1, "idle": 1}},
        {"type": "soft_delete", "trigger": {"ttl": 0}},
        {"type": "soft_delete", "trigger": {"ttl": 63_072_001}},
        {"type": "soft_delete", "trigger": {"ttl": True}},
        {"type": "soft_delete", "trigger": {"ttl": "60"}},
        {"type": "soft_delete", "trigger": {"never": False}},
        {"type": "soft_delete", "trigger": {"eventCount": 1_000_001}},
        {"type": "soft_delete", "trigger": {"event_count": 1}},
        {"type": "soft_delete", "trigger": {"ttl": 1}, "opts": {}},
        {"type": "extract_memories", "trigger": {"ttl": 1}, "opts": {"x": 1}},
        {"type": "other", "trigger": {"ttl": 1}},
        {"type": "soft_delete", "trigger": {"ttl": 1}, "more": 1},
    ],
)
def test_guarantee_10_an_invalid_strategy_is_rejected(strategy: dict[str, Any]) -> None:
    with pytest.raises(ValidationError):
        check_strategy(strategy)
    with pytest.raises(ValidationError):
        create_session("s", lifecycle_strategies=[strategy])


def test_guarantee_10_a_session_has_at_most_five_strategies() -> None:
    with pytest.raises(ValidationError):
        create_session("s", lifecycle_strategies=[SOFT] * 6)
    with pytest.raises(ValidationError):
        update_session("s", "t", lifecycle_strategies=[])
    create_session("s", lifecycle_strategies=[SOFT] * 5)


def test_the_never_strategy_needs_a_rule_that_allows_it() -> None:
    """A session that already uses the `never` strategy may keep it after the rule is disabled."""
    story = given(create_space())
    space = story.id("space")
    story.when(create_session(space, lifecycle_strategies=[NEVER])).refused(Reason.INVALID, "never")
    story.rules = Rules(never_allowed=True)
    story.when(create_session(space, lifecycle_strategies=[NEVER])).then(SessionCreated)
    session = story.id("session")
    story.rules = Rules()
    story.when(update_session(space, session, lifecycle_strategies=[NEVER])).then(SessionUpdated)
    story.when(update_session(space, session, lifecycle_strategies=[SOFT])).then(SessionUpdated)
    story.when(update_session(space, session, lifecycle_strategies=[NEVER])).refused(Reason.INVALID)


def execute(story: Story, kind: str) -> None:
    """Apply a fact that marks a strategy as executed."""
    name = story.stream("session")
    found = story.state.stream(name)
    head = found.head if found else (0, start(name), 0)
    slot = story.log[0][0].slot
    case = DecisionContext("run", "acme", "worker/lifecycle", slot, bytes(32), create_space(), story.now, story.rules)
    fact, record = seal(
        Draft(name, story.id("session"), StrategyExecuted(type=kind)), case, time=head[2] + 1, version=head[0],
        ordinal=story.state.slot(slot).ordinal, index=0, count=1, before=head[1], source=Position(0, 99), trace="",
    )  # fmt: skip
    story.state.apply(evolve(story.state, fact))
    story.log.append((fact, record))


def test_a_strategy_that_has_run_cannot_be_changed() -> None:
    """Later updates must include the executed strategy unchanged, but may add strategies of other types."""
    story = given(create_space(), lambda s: create_session(s.id("space"), lifecycle_strategies=[COUNT]))
    space, session = story.id("space"), story.id("session")
    execute(story, "extract_memories")
    found = story.state.stream(story.stream("session"))
    assert found is not None
    assert isinstance(found.body, SessionState)
    assert found.body.fired == ("extract_memories",)
    other = {**COUNT, "trigger": {"eventCount": 4}}
    for refused in ([SOFT], [other], [COUNT, other]):
        story.when(update_session(space, session, lifecycle_strategies=refused)).refused(
            Reason.STRATEGY_EXECUTED, "extract_memories"
        )
    reordered = {key: COUNT[key] for key in reversed(COUNT)}
    story.when(update_session(space, session, lifecycle_strategies=[SOFT, reordered])).then(SessionUpdated)
    story.when(update_session(space, session, description="x")).then(SessionUpdated)


@pytest.mark.parametrize(("content", "tokens"), [("", 0), ("a", 1), ("abcd", 1), ("abcde", 2), ("é" * 2, 1), ("😀", 1)])
def test_tokens_are_a_quarter_of_the_utf8_bytes_rounded_up(content: str, tokens: int) -> None:
    assert count_tokens(content, "utf8-quarter.v1") == tokens


def test_an_unknown_token_counting_rule_raises() -> None:
    with pytest.raises(ValueError, match="unknown token counting rule"):
        count_tokens("x", "words.v9")


def test_facts_carry_the_hash_of_their_rules() -> None:
    story = given(create_space())
    assert story.facts[0].rules == Rules().hash != Rules(never_allowed=True).hash

"""Session lifecycle strategies, which define what happens to a session and when.

They are stored and returned as the caller wrote them. Decisions use only the `Strategy` values in the state.

    {"type": "soft_delete", "trigger": {"ttl": 86400}}
    {"type": "extract_memories", "trigger": {"eventCount": 50}, "opts": {"softDelete": false}}
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Annotated, Any, ClassVar, Literal, Self

from pydantic import ConfigDict, Field, model_validator

from mnemolog.domain.aggregates.state import SessionState, StateReader, Strategy
from mnemolog.domain.integrity import canonical_json
from mnemolog.domain.values.deferred import DeferredModel
from mnemolog.domain.values.outcomes import Reason, Rejected
from mnemolog.domain.values.rules import Rules
from mnemolog.domain.values.schema import Json, Payload
from mnemolog.domain.values.times import SECOND

_MAX_SECONDS = 63_072_000  # two years
_STRICT = ConfigDict(frozen=True, extra="forbid", strict=True)

StrategyKind = Literal["soft_delete", "extract_memories"]
"""A strategy's action. Each runs at most once."""
KINDS: tuple[StrategyKind, ...] = ("extract_memories", "soft_delete")
"""The order in which timers are checked: memories must be extracted before the session is hidden."""
Seconds = Annotated[int, Field(ge=1, le=_MAX_SECONDS)]


class Trigger(DeferredModel):
    """A strategy's condition. Exactly one field must be set."""

    model_config = _STRICT
    ttl: Seconds | None = None
    event_count: Annotated[int, Field(ge=1, le=1_000_000)] | None = Field(default=None, alias="eventCount")
    token_count: Annotated[int, Field(ge=1, le=100_000_000)] | None = Field(default=None, alias="tokenCount")
    idle: Seconds | None = None
    never: Literal[True] | None = None

    @model_validator(mode="after")
    def _require_exactly_one(self) -> Self:
        if len(self.model_dump(exclude_none=True)) != 1:
            message = "a trigger must have exactly one of ttl, eventCount, tokenCount, idle, never"
            raise ValueError(message)
        return self


class Options(DeferredModel):
    """Options for memory extraction."""

    model_config = _STRICT
    soft_delete: bool | None = Field(default=None, alias="softDelete")
    agent_id: str | None = Field(default=None, alias="agentId")
    metadata: Json | None = None


class LifecycleStrategy(DeferredModel):
    """One strategy; only `extract_memories` has options."""

    model_config = _STRICT
    type: StrategyKind
    trigger: Trigger
    opts: Options | None = None

    @model_validator(mode="after")
    def _check_options(self) -> Self:
        if self.type == "soft_delete" and self.opts is not None:
            message = "soft_delete takes no opts"
            raise ValueError(message)
        return self


class StrategyRearmed(Payload):
    """A timer was rescheduled to `due` (ISO-8601), or disabled if `due` is null."""

    TYPE: ClassVar[str] = "session.strategy-rearmed.v1"
    type: str
    due: str | None = None


class ExtractionCompleted(Payload):
    """An agent has extracted the memories of a session."""

    TYPE: ClassVar[str] = "session.extraction-completed.v1"


def check_strategy(strategy: dict[str, Any]) -> dict[str, Any]:
    """Return a strategy unchanged. Raises pydantic's ValidationError if it is not valid."""
    LifecycleStrategy.model_validate(strategy)
    return strategy


def default(rules: Rules) -> dict[str, Any]:
    """Return the default strategy: soft deletion after 180 days, unless the rules specify otherwise."""
    return {"type": "soft_delete", "trigger": {"ttl": rules.default_ttl}}


def fold_strategies(reader: StateReader, strategies: Sequence[dict[str, Any]]) -> tuple[Strategy, ...]:
    """Convert strategies from the caller's JSON to the `Strategy` values that the state stores."""
    folded_strategies = []
    for strategy in strategies:
        # A trigger has exactly one setting. The value of `never` is True, which is stored as 1.
        ((trigger, limit),) = ((name, setting) for name, setting in strategy["trigger"].items() if setting is not None)
        hashed = reader.hash("strategy", canonical_json.canonical(strategy).decode())
        hides = (strategy.get("opts") or {}).get("softDelete") is not False
        folded_strategies.append(Strategy(strategy["type"], trigger, int(limit), hashed, hides))
    return tuple(folded_strategies)


def find_due_by_count(state: SessionState, events: int, tokens: int) -> tuple[str, ...]:
    """Return the strategy types that are due at these event and token counts, with extraction first.

    The counts are stored in facts, so changing how tokens are counted does not affect earlier decisions.
    """
    counts = {"eventCount": events, "tokenCount": tokens}
    due_types = {
        strategy.type
        for strategy in state.strategies
        if strategy.trigger in counts and counts[strategy.trigger] >= strategy.limit
    }
    # Sort, so that `extract_memories` runs before `soft_delete`.
    return tuple(sorted(due_types - set(state.fired)))


def deadline(state: SessionState, kind: str) -> int:
    """Return when (µs) the next timer of this type is due, or 0 if there is none.

    The deadline comes from the current trigger: `ttl` after the creation, or `idle` after the last event.
    """
    anchors = {"ttl": state.created, "idle": max(state.last_event, state.created)}
    timers = [
        anchors[strategy.trigger] + strategy.limit * SECOND
        for strategy in state.strategies
        if strategy.type == kind and strategy.trigger in anchors
    ]
    return min(timers, default=0)


def is_hiding(state: SessionState, kind: str) -> bool:
    """Return whether a strategy of this type eventually hides the session."""
    return any(strategy.hides for strategy in state.strategies if strategy.type == kind)


def refusal(
    reader: StateReader, state: SessionState | None, new: Sequence[dict[str, Any]], rules: Rules
) -> Rejected | None:
    """Check a session's new strategies. They must not add a disabled `never` trigger or change one that has run."""
    new_strategies = fold_strategies(reader, new)
    old_strategies = state.strategies if state else ()

    adds_never = _list_unending(new_strategies) - _list_unending(old_strategies)
    if adds_never and not rules.never_allowed:
        return Rejected(Reason.INVALID, "the trigger 'never' is not enabled on this server; use ttl, idle or a count")

    # Compare hashes to check that strategies that have already run are unchanged.
    for fired_type in state.fired if state else ():
        old_hashes = {strategy.mark for strategy in old_strategies if strategy.type == fired_type}
        new_hashes = {strategy.mark for strategy in new_strategies if strategy.type == fired_type}
        if old_hashes != new_hashes:
            detail = f"the lifecycle strategy {fired_type} has been executed and cannot be changed; send it unchanged"
            return Rejected(Reason.STRATEGY_EXECUTED, detail)
    return None


def _list_unending(strategies: Sequence[Strategy]) -> set[str]:
    return {strategy.type for strategy in strategies if strategy.trigger == "never"}

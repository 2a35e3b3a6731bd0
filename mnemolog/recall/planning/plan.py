"""Turn a question's flags and its topic into a plan. The later stages follow the plan, and read no flag."""

from __future__ import annotations

from collections.abc import Collection
from enum import Enum, auto
from typing import Literal, NamedTuple

from mnemolog.domain.ports.search import MessageQuestion
from mnemolog.projections.messages.table import MessageTable
from mnemolog.recall.planning.topic import Topic, read_topic

SourceName = Literal["matches", "overview", "plans", "statements", "recent"]


class Kind(Enum):
    """How the admitted messages are ordered (`ranking.kinds`)."""

    SEARCH = auto()
    """For a list of results: by score, with the copies of a text at the end."""
    SUBJECT = auto()
    """For a prompt: by score, with a place for the newest match."""
    PERIOD = auto()
    """For a prompt about a period: spread over its chats."""
    ANSWER = auto()
    """For a prompt that asks for an earlier answer: each request with its answer, the best whole."""


class Gate(Enum):
    """Which messages are admitted (`ranking.gates`)."""

    ALL = auto()
    THRESHOLD = auto()
    """Those that reach the caller's similarity."""
    RELEVANT = auto()
    """Those that have a reason, and the more of them the stronger the best one is."""
    SPARING = auto()
    """The few that stand out from the routine of a project."""
    PERIOD_FIRST = auto()
    """All, with those of the named period ahead."""
    PERIOD_ONLY = auto()


class Plan(NamedTuple):
    """How one query is answered from one owner's messages."""

    question: MessageQuestion
    topic: Topic
    kind: Kind
    gate: Gate
    sources: Collection[SourceName]
    uses_chance: bool
    """Whether a match is measured against unrelated texts. In a coding project, all is on one subject."""
    must_beat_chat: bool
    """Whether a match must be stronger than any in the running conversation, which the model still has."""
    drops_stray_secrets: bool
    forces_whole: bool
    """Whether the best message is shown whole, however weak its match and whoever has said it."""
    is_inherited: bool
    """Whether this is the search for an earlier turn, of whose hits a follow-up gets only a few."""

    @property
    def judges_relevance(self) -> bool:
        """Whether the search needs plain cosines and the model's calibration, besides an order."""
        return self.kind is not Kind.SEARCH or bool(self.topic.periods)


def make_plan(question: MessageQuestion, table: MessageTable) -> Plan:
    """Return the plan for a question. The table says what "last time" means."""
    topic = read_topic(question, table)
    kind = _choose_kind(question, topic)
    has_default_rules = question.threshold is None and not question.sparing
    return Plan(
        question,
        topic,
        kind,
        _choose_gate(question, topic),
        _choose_sources(question, topic),
        uses_chance=not question.sparing,
        must_beat_chat=question.sparing == "later",
        drops_stray_secrets=has_default_rules and kind in {Kind.SUBJECT, Kind.PERIOD},
        forces_whole=question.whole == "always",
        is_inherited=bool(question.turns),
    )


def _choose_kind(question: MessageQuestion, topic: Topic) -> Kind:
    if not question.for_prompt:
        return Kind.SEARCH
    if topic.wants_answer:
        return Kind.ANSWER
    takes_whole_range = question.threshold == 0 and (question.since, question.until) != (None, None)
    return Kind.PERIOD if topic.selects or takes_whole_range else Kind.SUBJECT


def _choose_gate(question: MessageQuestion, topic: Topic) -> Gate:
    if topic.selects:
        return Gate.PERIOD_ONLY if question.for_prompt else Gate.PERIOD_FIRST
    if not question.for_prompt or question.threshold == 0:
        return Gate.ALL
    if question.threshold is not None:
        return Gate.THRESHOLD
    return Gate.SPARING if question.sparing else Gate.RELEVANT


def _choose_sources(question: MessageQuestion, topic: Topic) -> list[SourceName]:
    if topic.is_overview:
        return ["overview"]

    sources: list[SourceName] = [] if question.is_greeting else ["matches"]
    if topic.plan_days:
        sources.append("plans")
    if topic.selects:  # Lines from other times would pass for that period's talk.
        return sources

    if question.statements and not topic.wants_answer:
        sources.append("statements")
    if question.recent_tokens:
        sources.append("recent")
    return sources

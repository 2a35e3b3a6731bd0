"""Turn a question's flags and topic into a plan. Later stages use only the plan, not the flags."""

from __future__ import annotations

from collections.abc import Collection
from enum import Enum, auto
from typing import Literal, NamedTuple

from mnemolog.domain.ports.search import MessageQuestion
from mnemolog.projections.messages.table import MessageTable
from mnemolog.recall.planning.topic import Topic, read_topic

SourceName = Literal["matches", "overview", "plans", "statements", "recent"]


class Kind(Enum):
    """How the qualifying messages are ordered (see `ranking.kinds`)."""

    SEARCH = auto()
    """For search results: order by score, with duplicates last."""
    SUBJECT = auto()
    """For a prompt: order by score, but reserve a slot for the newest match."""
    PERIOD = auto()
    """For a prompt about a period: spread the results across its chats."""
    ANSWER = auto()
    """For a request for an earlier answer: pair requests with answers, and show the best in full."""


class Gate(Enum):
    """The rule that decides which messages qualify (see `ranking.gates`)."""

    ALL = auto()
    THRESHOLD = auto()
    """Messages that reach the caller's similarity threshold."""
    RELEVANT = auto()
    """Relevant messages. The stronger the best match, the more are admitted."""
    SPARING = auto()
    """Only the few messages that stand out from a project's routine work."""
    PERIOD_FIRST = auto()
    """All messages, with those from the requested period first."""
    PERIOD_ONLY = auto()


class Plan(NamedTuple):
    """Describes how to search an owner's messages for one query."""

    question: MessageQuestion
    topic: Topic
    kind: Kind
    gate: Gate
    sources: Collection[SourceName]
    uses_chance: bool
    """Whether to compare matches with unrelated texts. This is off for coding projects, which have one subject."""
    must_beat_chat: bool
    """If true, matches must be stronger than anything in the current conversation, which the model can already see."""
    drops_stray_secrets: bool
    forces_whole: bool
    """Whether to show the best message in full, regardless of its score or speaker."""
    is_inherited: bool
    """Whether we are searching for an earlier turn, so that a follow-up can reuse its hits."""

    @property
    def judges_relevance(self) -> bool:
        """Whether the search needs plain cosines and a calibration, rather than just an ordering."""
        return self.kind is not Kind.SEARCH or bool(self.topic.periods)


def make_plan(question: MessageQuestion, table: MessageTable) -> Plan:
    """Return the search plan for a question. The table is used to resolve phrases such as "last time"."""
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
    if topic.selects:  # Other sources would add messages from outside the requested period.
        return sources

    if question.statements and not topic.wants_answer:
        sources.append("statements")
    if question.recent_tokens:
        sources.append("recent")
    return sources

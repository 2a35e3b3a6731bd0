"""Build the memory searches for a context from its question."""

from __future__ import annotations

from dataclasses import replace

from mnemolog.domain.ports.search import MessageQuestion, Period, SearchQuestion
from mnemolog.recall.planning.topic import Topic

_ALL_TIMES = Period(-(1 << 62), 1 << 62)
_SHARED_HITS = 12
"""Fetch extra hits, because some may be pinned or excluded, and a page's steps rank below its paragraphs."""


def ask_for_memories(question: MessageQuestion, topic: Topic) -> SearchQuestion:
    """Build the search for a user's memories. There is no minimum similarity unless the caller sets one."""
    since = _ALL_TIMES.start if question.since is None else question.since
    until = _ALL_TIMES.end if question.until is None else question.until
    threshold = None if topic.selects else question.threshold or None

    return SearchQuestion(
        question.text,
        where=question.where,
        threshold=threshold,
        limit=question.limit,
        periods=None if (since, until) == _ALL_TIMES else [Period(since, until)],
        named_periods=topic.periods if topic.selects else None,
        named_days=topic.days if topic.selects else (),
        newest_first=topic.is_overview or question.is_greeting,
        for_prompt=True,
    )


def ask_for_shared(question: MessageQuestion, topic: Topic) -> SearchQuestion:
    """Build the search for shared memories. It does not wait for indexing, so imports cannot delay everyone."""
    return replace(
        ask_for_memories(question, topic),
        threshold=question.threshold or None,
        must_match=question.threshold is None,
        limit=_SHARED_HITS,
        waits=False,
    )

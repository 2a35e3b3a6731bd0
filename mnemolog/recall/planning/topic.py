"""Detect what a query refers to: a period, a day's plans, an earlier answer, or the user.

A question about the conversation itself, such as "What did we discuss yesterday?", selects its period. Otherwise the
period is only a hint, because people often describe events later.

*Selecting* a period recalls its messages regardless of their content. A *sitting* is part of a conversation without a
long pause. A *sparing* question is for a model that keeps its earlier contexts. Timestamps are in µs.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from datetime import UTC, date, datetime, timedelta, tzinfo
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from mnemolog.domain.ports.search import DayName, MessageQuestion, Period
from mnemolog.domain.values.times import DAY, from_datetime
from mnemolog.projections.messages.table import NONE, Mask, MessageTable
from mnemolog.recall.language.dates import TimeMentions, find_times
from mnemolog.recall.language.day_names import name_day
from mnemolog.recall.language.lists import Language
from mnemolog.recall.language.passages import keep_ends
from mnemolog.recall.language.wording import Words, detect_languages, find_subject, load_vocabulary, split_words
from mnemolog.recall.planning.asks_answer import find_answer_subject
from mnemolog.recall.planning.asks_overview import asks_for_overview
from mnemolog.recall.planning.asks_plans import find_asked_days
from mnemolog.recall.planning.thread import PAUSE_MICROSECONDS

_READ_CHARACTERS = 1_000
_SEARCHED_YEARS = 30
"""How many years before the newest message to search for a date without a year."""
_SPARE_WORDS = 2
"""A question about the conversation still selects its period if it has at most this many unknown words."""
_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)


class Topic(NamedTuple):
    """What a query is about. If `selects` is true, its periods filter the messages instead of just boosting them."""

    periods: Sequence[Period] = ()
    selects: bool = False
    days: Sequence[DayName] = ()
    """The dates in the query. Texts that mention them may have been written at any time."""
    plan_days: Collection[date] = ()
    """The days for which the query asks about plans."""
    is_overview: bool = False
    """Whether the query is about the past in general, without a subject or time."""
    wants_answer: bool = False
    """Whether the query asks for an earlier answer."""
    subject: str = ""
    """If set, the words to search for instead of the query."""
    undated: str = ""
    """The query with its `days` removed, if they are only a hint."""


class _Wording(NamedTuple):
    """The words of a query, excluding its time expressions."""

    words: Words
    language: Language
    is_about_talk: bool
    """Whether a word such as "discuss" makes the conversation itself the subject."""


def read_topic(question: MessageQuestion, table: MessageTable) -> Topic:
    """Return a question's topic.

    If the caller sets a threshold, they only want similar texts, so we don't look for plans, overviews or earlier
    answers.
    """
    if question.is_greeting:
        return Topic()

    text = keep_ends(question.text, _READ_CHARACTERS)
    topic = _read_periods(text, question, table)
    if question.whole == "always":
        return topic._replace(wants_answer=True)

    # Coding agents keep their history, so mid-chat they can answer "What did we decide?" without an overview.
    may_be_overview = question.for_prompt and question.threshold is None and not topic.periods
    if may_be_overview and asks_for_overview(text, about_talk=question.sparing != "later"):
        return Topic(is_overview=True)
    if question.whole == "if_asked" and question.threshold is None and not question.sparing:
        topic = _add_wanted_answer(topic, question, table)
    if question.now is None or question.threshold:
        return topic
    return topic._replace(plan_days=find_asked_days(text, question.now.date()))


def _add_wanted_answer(topic: Topic, question: MessageQuestion, table: MessageTable) -> Topic:
    """Update the topic if the question asks for an earlier answer.

    The period defaults to the last sitting only if the question names neither a subject nor a time.
    """
    subject = find_answer_subject(question.text) if table.by_assistant.any() else None
    if subject is None:
        return topic

    if subject:
        # Don't recall the best answer if it is among the chat's latest messages, which the model can already see.
        words = table.texts.scores(subject) * table.by_assistant
        is_in_history = words.any() and table.find_recent(question)[words.argmax()]
        return topic if is_in_history else topic._replace(wants_answer=True, subject=subject)
    if topic.selects:
        return topic._replace(wants_answer=True)

    in_ongoing = table.conversation == table.conversations.get(question.ongoing or "", NONE)
    if (table.by_assistant & in_ongoing).any():  # Assume that the question refers to the current chat.
        return topic
    periods = _find_last_time(table, question, from_datetime(question.now or _EPOCH))
    return Topic(periods, selects=True, wants_answer=True) if periods else topic


def _read_periods(text: str, question: MessageQuestion, table: MessageTable) -> Topic:
    words = split_words(text)
    languages = detect_languages(words)
    now = question.now or _EPOCH
    mentions = find_times(text, languages, now, _list_years(table.time, now))
    last_time = _find_last_time(table, question, from_datetime(now)) if mentions.last_time else []
    if not mentions.choices and not last_time:
        return Topic()

    wording = _read_wording(words, split_words(mentions.rest), languages)
    if _looks_back(wording, mentions) and not _names_subject(wording, table.speakers):
        periods = [*last_time, *(_choose_year(choice, table.time, from_datetime(now)) for choice in mentions.choices)]
        periods = _extend_periods(periods, wording, from_datetime(now))
        is_surely_past = mentions.is_past and all(period.start <= from_datetime(now) for period in periods)
        # If nothing was said on that day, the user may have mentioned it at another time.
        if (wording.is_about_talk and is_surely_past) or flag_periods(table.time, periods).any():
            days = _name_days(periods, languages, now.tzinfo) if mentions.names_days else []
            return Topic(periods, selects=True, days=days)

    # The periods only boost scores, so a date without a year can match that date in any year.
    periods = [*last_time, *(period for choice in mentions.choices for period in choice)]
    if not mentions.names_days or text != question.text:  # `rest` is unusable if the query was shortened.
        return Topic(periods)
    days = _name_days([choice[0] for choice in mentions.choices], languages, now.tzinfo)
    return Topic(periods, days=days, undated=mentions.rest)


def _read_wording(words: Words, rest: Words, languages: Sequence[Language]) -> _Wording:
    language = min(languages, key=lambda candidate: len(find_subject(rest, candidate)))
    return _Wording(rest, language, load_vocabulary(language).talking.occur_in(words))


def _looks_back(wording: _Wording, mentions: TimeMentions) -> bool:
    """Return whether a query is about the past. Ambiguous times like "today" need a past-tense word such as "did"."""
    return mentions.is_past or not wording.words or load_vocabulary(wording.language).past.occur_in(wording.words)


def _names_subject(wording: _Wording, speakers: Iterable[str]) -> bool:
    vocabulary = load_vocabulary(wording.language)
    runs = [run for part in vocabulary.since.split(wording.words) for run in vocabulary.between.split(part)]
    subject = {word for run in runs for word in find_subject(run, wording.language)}
    if not wording.is_about_talk:
        return bool(subject)
    subject -= {word for name in speakers for word in split_words(name)}  # A speaker's name is not a subject.
    return len(subject) > _SPARE_WORDS


def _extend_periods(periods: list[Period], wording: _Wording, now: int) -> list[Period]:
    """Merge the two periods in "between Monday and Friday", and extend "since Monday" to the present."""
    vocabulary = load_vocabulary(wording.language)
    if len(periods) > 1 and vocabulary.between.occur_in(wording.words):
        return [Period(min(period.start for period in periods), max(period.end for period in periods))]
    if vocabulary.since.occur_in(wording.words):
        return [Period(period.start, max(period.end, now + 1)) for period in periods]
    return periods


def _name_days(periods: Sequence[Period], languages: Sequence[Language], zone: tzinfo | None) -> list[DayName]:
    starts = [_EPOCH + timedelta(microseconds=period.start) for period in periods]
    return [name_day(start.astimezone(zone).date(), languages) for start in starts]


def flag_periods(times: NDArray[np.int64], periods: Sequence[Period]) -> Mask:
    """Return a mask of the timestamps that fall within any of the periods."""
    inside = np.zeros(len(times), bool)
    for start, end in periods:
        inside |= (start <= times) & (times < end)
    return inside


def _list_years(times: NDArray[np.int64], now: datetime) -> range:
    """Return the candidate years for a date without a year: those with messages, plus one on each side."""
    if not len(times):
        return range(now.year - 1, now.year + 1)
    first, last = (_EPOCH.year + int(time / DAY // 365.25) for time in (times.min(), times.max()))
    return range(max(first, last - _SEARCHED_YEARS) - 1, last + 2)


def _choose_year(periods: Sequence[Period], times: NDArray[np.int64], now: int) -> Period:
    """Choose a year for a date that has none. Prefer the latest period that has started and contains messages."""
    return max(periods, key=lambda period: (period.start <= now, flag_periods(times, [period]).any(), period.start))


def _find_last_time(table: MessageTable, question: MessageQuestion, now: int) -> list[Period]:
    """Return the period that "last time" refers to: the sitting before the current one, if any."""
    earlier = table.time <= now
    ongoing = NONE if question.ongoing is None else table.conversations.get(question.ongoing, NONE)
    if ongoing == NONE and len(table) and table.find_copies(question.text)[-1]:  # The query is already stored.
        ongoing = table.conversation[-1]

    # Exclude the current sitting. Appending `now` makes it empty if the chat has been idle for a long time.
    in_ongoing = earlier & (table.conversation == ongoing)
    earlier &= ~(in_ongoing & (table.time >= _find_sitting(np.append(table.time[in_ongoing], now)).start))
    if not earlier.any():
        return []

    newest = np.flatnonzero(earlier & (table.time == table.time[earlier].max()))[-1]
    return [_find_sitting(table.time[earlier & (table.conversation == table.conversation[newest])])]


def _find_sitting(times: NDArray[np.int64]) -> Period:
    ordered = np.sort(times)
    pauses = np.flatnonzero(np.diff(ordered) > PAUSE_MICROSECONDS)
    return Period(int(ordered[pauses[-1] + 1 if len(pauses) else 0]), int(ordered[-1]) + 1)

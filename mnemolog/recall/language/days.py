"""Find the past or future days that a text mentions, relative to the day it was written.

Unlike in `dates`, which looks backwards, "on Friday" here means the coming Friday.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from datetime import date, timedelta
from functools import partial
from typing import NamedTuple

from mnemolog.recall.language.dates import Grammar, count_back, load_grammars, normalize_phrase, read_date
from mnemolog.recall.language.lists import Language

_PAST_KINDS = frozenset(
    {"today", "yesterday", "two_days_ago", "three_days_ago", "ago"}
    | {"last_weekday", "weekday_of_last_week", "weekday_of_week_before_last"}
)
"""Relative times that can refer to a single past day, regardless of tense."""
_DAYS_AHEAD = {"tomorrow": 1, "in_two_days": 2, "in_three_days": 3}
_UNIT_DAYS = (1, 7)
"""The number of days in each unit (day and week). "In a month" is too vague to identify a day."""
_SATURDAY = 5

_Reader = Callable[[re.Match[str]], list[date]]


class DayMentions(NamedTuple):
    """The days mentioned in a text. `rest` is the text without those mentions."""

    days: set[date]
    rest: str
    weekdays: set[date]
    """Days mentioned only by weekday. In the past tense, they refer to the previous week."""
    dates: set[date]
    """Days mentioned by their date."""


def find_days(text: str, languages: Iterable[Language], today: date) -> DayMentions:
    """Return the days mentioned in a text, including every reading of an ambiguous phrase such as "next Friday"."""
    rest = normalize_phrase(text)
    by_kind: dict[str, set[date]] = {"date": set(), "weekday": set()}
    for kind, pattern, read in _list_readers(load_grammars(languages), today):
        matches = list(pattern.finditer(rest))
        for match in matches:
            with suppress(ValueError, OverflowError):  # such as 31 April, or a date that is out of range
                by_kind.setdefault(kind, set()).update(read(match))
        if matches:
            # Remove the match, so that "the day after tomorrow" is not also read as "tomorrow".
            rest = pattern.sub(" ", rest)

    if by_kind["date"] or "day_of_month" in by_kind:  # In "Friday, 20 March", the weekday is not a separate day.
        by_kind["weekday"].clear()
    return DayMentions(set[date]().union(*by_kind.values()), rest, by_kind["weekday"], by_kind["date"])


def _list_readers(grammars: Sequence[Grammar], today: date) -> Iterator[tuple[str, re.Pattern[str], _Reader]]:
    for grammar in grammars:
        for pattern in grammar.dates:
            if "day" in pattern.groupindex:
                yield "date", pattern, partial(_read_nearest_date, grammar, today)
    for grammar in grammars:
        for kind, pattern in grammar.times.items():
            if kind in _PAST_KINDS:
                yield kind, pattern, partial(_read_past_day, kind, grammar, today)
        for kind, pattern in grammar.coming.items():
            yield kind, pattern, partial(_read_coming_days, kind, grammar, today)


def _read_nearest_date(grammar: Grammar, today: date, match: re.Match[str]) -> list[date]:
    """Return the matched date. If it has no year, choose the year that is closest to today."""
    spans = read_date(match, grammar, range(today.year - 1, today.year + 2))
    days = [first for first, end in spans if (end - first).days == 1]
    return sorted(days, key=lambda day: abs(day - today))[:1]


def _read_past_day(kind: str, grammar: Grammar, today: date, match: re.Match[str]) -> list[date]:
    first, end = count_back(kind, match, grammar, today)
    return [first] if (end - first).days == 1 else []


def _read_coming_days(kind: str, grammar: Grammar, today: date, match: re.Match[str]) -> list[date]:
    if kind == "day_of_month":
        number = grammar.read_day(match["day"])
        # "On the 5th" means next month once the 5th has passed. 31 days after a 1st is always in the next month.
        month = today if number >= today.day else today.replace(day=1) + timedelta(31)
        return [month.replace(day=number)]
    return [today + timedelta(ahead) for ahead in _count_ahead(kind, match, grammar, today.weekday())]


def _count_ahead(kind: str, match: re.Match[str], grammar: Grammar, weekday: int) -> list[int]:
    """Return the days that a mention could refer to, as offsets from today's `weekday`.

    `kind` is a key of `Language.coming`. Monday is weekday 0.
    """
    if kind in _DAYS_AHEAD:
        return [_DAYS_AHEAD[kind]]

    if kind in {"in", "from_now"}:
        unit = grammar.numbers["unit"][match["unit"]]
        return [grammar.read_count(match["count"]) * _UNIT_DAYS[unit]] if unit < len(_UNIT_DAYS) else []

    if kind in {"weekend", "next_weekend"}:
        this_weekend = [_SATURDAY - weekday, _SATURDAY + 1 - weekday]
        if kind == "weekend":
            return [ahead for ahead in this_weekend if ahead >= 0]
        next_weekend = [ahead + 7 for ahead in this_weekend]
        return next_weekend + this_weekend if weekday < _SATURDAY else next_weekend

    # The distance to the named day within this calendar week, which is negative if that day has passed.
    this_week = grammar.numbers["weekday"][match["weekday"]] - weekday
    if kind == "weekday_of_this_week":
        return [this_week]
    if kind == "weekday":
        return [this_week % 7] if this_week else [0, 7]  # On a Friday, "Friday" is today or in a week.
    if kind == "weekday_of_next_week" or this_week <= 0:
        return [this_week + 7]
    return [this_week, this_week + 7]  # On a Monday, "next Friday" may be in either week.

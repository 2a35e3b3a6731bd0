"""Parse the dates and relative times in a query, using the query's time zone.

The patterns are in `lists`. A mention's *kind*, such as "yesterday" or "ago", is its key in `Language.times`.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from contextlib import suppress
from datetime import date, datetime, time, timedelta
from functools import cache, cached_property
from typing import NamedTuple

from mnemolog.domain.ports.search import Period
from mnemolog.domain.values.times import from_datetime
from mnemolog.projections.words.splitting import normalize_text
from mnemolog.recall.language.lists import CHINESE, ENGLISH, JAPANESE, Language

Days = tuple[date, date]
"""A range of dates, with an exclusive end."""

_DAY, _WEEK, _MONTH, _YEAR, _WEEKEND = range(5)
"""The units, in the order of `Language.units`."""
_UNIT_DAYS = (1, 7, 31, 366, 7)
"""The length of each unit in days, for phrases such as "the past month"."""
_SATURDAY = 5
_DAYS_AGO = {"today": 0, "yesterday": 1, "two_days_ago": 2, "three_days_ago": 3}
_WEEKS_AGO = {"weekday_of_last_week": 1, "weekday_of_week_before_last": 2}
_UNITS_AGO = {"this": 0, "before_last": 2}
_OPEN_KINDS = frozenset({"today", "this", "weekday"})
"""The kinds of time expression that may refer to the future."""
_MOST_MENTIONS = 4
_ORDINALS = """first second third fourth fifth sixth seventh eighth ninth tenth eleventh twelfth thirteenth fourteenth
    fifteenth sixteenth seventeenth eighteenth nineteenth twentieth""".split()  # noqa: SIM905 -- like the languages
_ENGLISH_DAYS = (
    {word: day for day, word in enumerate(_ORDINALS, 1)}
    | {f"twenty{joint}{word}": day for day, word in enumerate(_ORDINALS[:9], 21) for joint in ("-", " ")}
    | {"thirtieth": 30, "thirty-first": 31, "thirty first": 31}
)
_HAN_DAYS = {
    tens + ones: 10 * ten + one
    for ten, tens in enumerate(("", "十", "二十", "三十"))
    for one, ones in enumerate(("", *"一二三四五六七八九"))
    if ten or one
}
"""The days of a month in Chinese numerals, such as 二十三 for 23."""


class TimeMentions(NamedTuple):
    """The times mentioned in a query, and the `rest` of its text.

    `choices` lists the possible periods for each mention, oldest first. A date without a year has several. `last_time`
    refers to the previous conversation. `is_past` is False if a mention could refer to the future.
    """

    choices: Sequence[Sequence[Period]]
    rest: str
    last_time: bool = False
    is_past: bool = True
    names_days: bool = False
    """Whether the query mentions specific days, such as "13 March"."""


class Grammar:
    """The compiled date and time patterns of a language."""

    def __init__(self, language: Language) -> None:
        self._language = language
        lists = {"count": language.counts, "unit": language.units, "weekday": language.weekdays}
        self.numbers = {name: _number_forms(entries) for name, entries in (lists | {"month": language.months}).items()}
        """Maps each placeholder's words to their indexes. For example, `numbers["month"]["feb"]` is 1."""

        # Put longer words first, so that a prefix does not match instead of the whole word.
        self._groups = {name: "|".join(sorted(forms, key=len, reverse=True)) for name, forms in self.numbers.items()}
        self._groups["count"] += r"|\d{1,3}"
        self._groups |= {"day": r"\d\d?", "number": r"\d\d?", "year": r"(?:19|20)\d\d"}
        self._day_words = {ENGLISH: _ENGLISH_DAYS, CHINESE: _HAN_DAYS, JAPANESE: _HAN_DAYS}.get(language, {})
        self._groups["day"] += "".join(f"|{word}" for word in sorted(self._day_words, key=len, reverse=True))

        self.dates = [self._compile(pattern) for pattern in language.dates]
        self.times = {kind: self._compile(pattern) for kind, pattern in language.times.items()}

    @cached_property
    def coming(self) -> dict[str, re.Pattern[str]]:
        """The patterns for future days."""
        return {kind: self._compile(pattern) for kind, pattern in self._language.coming.items()}

    def read_count(self, text: str) -> int:
        """Convert the text matched by `<count>` to a number."""
        return int(text) if text.isdigit() else self.numbers["count"][text] + 1

    def read_day(self, text: str) -> int:
        """Convert the text matched by `<day>` to a number."""
        return self._day_words.get(text) or int(text)

    def _compile(self, pattern: str) -> re.Pattern[str]:
        """Compile a pattern, with a named group for each placeholder: `<month>` becomes `(?P<month>september|...)`."""
        filled = re.sub(r"<(\w+)>", lambda name: f"(?P{name[0]}{self._groups[name[1]]})", normalize_text(pattern))
        # Avoid `\b`, which does not match between an ISO date and a Chinese character.
        return re.compile(rf"(?<![a-z\d])(?:{filled})(?![a-z\d])" if self._language.spaced else rf"(?<!\d)(?:{filled})")


_load_grammar = cache(Grammar)


def load_grammars(languages: Iterable[Language]) -> list[Grammar]:
    """Return the grammars for these languages and for English, which is always recognised."""
    return [_load_grammar(language) for language in dict.fromkeys([*languages, ENGLISH])]


def normalize_phrase(text: str) -> str:
    """Normalise a text for matching against the time patterns."""
    return " ".join(normalize_text(text).replace("\u2019", "'").split())


def _number_forms(entries: str) -> dict[str, int]:
    """Return the index of each form: "one/a two/a_pair" gives {"one": 0, "a": 0, "two": 1, "a pair": 1}."""
    forms = enumerate(normalize_text(entries).split())
    return {form.replace("_", " "): number for number, entry in forms for form in entry.split("/")}


def find_times(query: str, languages: Iterable[Language], now: datetime, years: Sequence[int]) -> TimeMentions:
    """Return the dates in a query, or its relative times if it has none. `years` is used for dates without a year."""
    text = normalize_phrase(query)
    grammars = load_grammars(languages)
    forms = [(form, grammar) for grammar in grammars for form in grammar.dates]

    # Use the first pattern that matches. Try patterns with a day first, so that "8 May 2026" is not read as all of May.
    for form, grammar in sorted(forms, key=lambda form_and_grammar: "day" not in form_and_grammar[0].groupindex):
        matches = list(form.finditer(text))[:_MOST_MENTIONS]
        readings = [read_date(match, grammar, years) for match in matches]
        choices = [[_to_period(days, now) for days in spans] for spans in readings if spans]
        if choices:
            rest = form.sub(" ", text)
            for any_grammar in grammars:  # "on Monday, 8 May"
                rest = any_grammar.times["weekday"].sub(" ", rest)

            parts = [match.groupdict() for match in matches]
            has_year = all(part.get("year") for part in parts)
            has_day = all(part.get("day") for part in parts)
            return TimeMentions(choices, rest, is_past=has_year, names_days=has_day)

    return _find_relative_times(text, grammars, now)


def _find_relative_times(text: str, grammars: Sequence[Grammar], now: datetime) -> TimeMentions:
    choices = []
    kinds = set()
    for grammar in grammars:
        for kind, form in grammar.times.items():
            for match in list(form.finditer(text))[:_MOST_MENTIONS]:
                kinds.add(kind)
                if kind not in {"future", "last_time"}:
                    with suppress(ValueError, OverflowError):  # before the year 1
                        choices.append([_to_period(count_back(kind, match, grammar, now.date()), now)])
            if kind in kinds:  # Remove the matched text, but keep a future time as a search term.
                text = form.sub(" upcoming " if kind == "future" else " ", text)
    return TimeMentions(choices, text, "last_time" in kinds, is_past=kinds.isdisjoint(_OPEN_KINDS))


def read_date(match: re.Match[str], grammar: Grammar, years: Sequence[int]) -> list[Days]:
    """Convert a matched date to ranges of days. If it has no year, return one range for each of `years`."""
    parts = {name: value for name, value in match.groupdict().items() if value}
    # The month is a name or a number, or -1 if only a year is given.
    month = grammar.numbers["month"][parts["month"]] + 1 if "month" in parts else int(parts.get("number", -1))

    spans = []
    for year in [int(parts["year"])] if "year" in parts else years:
        with suppress(ValueError, OverflowError):  # such as 30 February
            if "day" in parts:
                days = _span(date(year, month, grammar.read_day(parts["day"])), 1)
            else:
                days = _find_unit(date(year, abs(month), 1), _YEAR if month < 0 else _MONTH, 0)
            spans.append(days)
    return spans


def count_back(kind: str, match: re.Match[str], grammar: Grammar, today: date) -> Days:
    """Return the range of days that a relative time refers to."""
    parts = {name: value for name, value in match.groupdict().items() if value}
    if kind in _DAYS_AGO:
        return _span(today - timedelta(_DAYS_AGO[kind]), 1)

    if "weekday" in parts:
        days_since = today.weekday() - grammar.numbers["weekday"][parts["weekday"]]
        # Unless a week is specified, use the most recent such day before today.
        back = days_since + 7 * _WEEKS_AGO[kind] if kind in _WEEKS_AGO else days_since % 7 or 7
        return _span(today - timedelta(back), 1)

    unit = grammar.numbers["unit"][parts["unit"]]
    count = grammar.read_count(parts["count"]) if "count" in parts else _UNITS_AGO.get(kind, 1)
    if kind == "recent" and unit != _WEEKEND:
        return today - timedelta(count * _UNIT_DAYS[unit]), today + timedelta(1)
    if kind == "ago" and unit == _WEEK:  # "Two weeks ago" does not mean a calendar week.
        return _span(today - timedelta(7 * count + 3), 7)
    return _find_unit(today, unit, count)


def _find_unit(day: date, unit: int, back: int) -> Days:
    if unit == _DAY:
        return _span(day - timedelta(back), 1)
    if unit == _YEAR:
        return date(day.year - back, 1, 1), date(day.year - back + 1, 1, 1)
    if unit == _MONTH:
        year, month = divmod(12 * day.year + day.month - 1 - back, 12)
        first = date(year, month + 1, 1)
        return first, (first + timedelta(31)).replace(day=1)

    monday = day - timedelta(day.weekday() + 7 * back)
    if unit == _WEEK:
        return _span(monday, 7)

    # Before Saturday, "this weekend" means the previous weekend.
    saturday = monday + timedelta(_SATURDAY)
    return _span(saturday if saturday <= day else saturday - timedelta(7), 2)


def _span(first: date, days: int) -> Days:
    return first, first + timedelta(days)


def _to_period(days: Days, now: datetime) -> Period:
    return Period(*(from_datetime(datetime.combine(day, time(), now.tzinfo)) for day in days))

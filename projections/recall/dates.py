"""Find the days and months that a query names: in English words, or as ISO dates."""

from __future__ import annotations

import re
from collections.abc import Iterable
from contextlib import suppress
from datetime import date, timedelta

_MONTHS = (
    "january", "february", "march", "april", "may", "june",
    "july", "august", "september", "october", "november", "december",
)  # fmt: skip
_NUMBERS = {name: number for number, month in enumerate(_MONTHS, 1) for name in (month, month[:3])} | {"sept": 9}
_MONTH = rf"(?P<month>{'|'.join(_NUMBERS)})\b\.?"
_DAY = r"(?P<day>\d\d?)(?:st|nd|rd|th)?\b"
_YEAR = r"(?P<year>(?:19|20)\d\d)\b"
_FORMS = [
    re.compile(rf"\b{form}", re.ASCII)
    for form in (
        rf"{_YEAR}-(?P<month>\d\d)(?:-(?P<day>\d\d))?\b",
        rf"{_DAY}\.? (?:of )?{_MONTH}(?:,? ?{_YEAR})?",
        rf"{_MONTH} {_DAY}(?:,? ?{_YEAR})?",
        rf"{_MONTH},? (?:of )?{_YEAR}",
        rf"(?:in|during|early|late|mid|last|of)[ -]{_MONTH}",  # alone, "May" and "June" are often no months
        rf"(?:in|during) {_YEAR}",
    )
]
"""The most exact first. Only the first form that occurs counts."""
_MOST = 4


def find_periods(query: str, years: Iterable[int]) -> list[tuple[date, date]]:
    """Return the first day of each named period, and the day after it. A date without a year is in each of `years`."""
    periods = []
    for form in _FORMS:
        for match in list(form.finditer(query.lower()))[:_MOST]:
            parts = match.groupdict()
            for year in [int(parts["year"])] if parts.get("year") else years:
                with suppress(ValueError, OverflowError):  # such as 30 February
                    periods.append(_make_period(year, parts.get("month"), parts.get("day")))
        if periods:
            break
    return periods


def _make_period(year: int, month: str | None, day: str | None) -> tuple[date, date]:
    if month is None:
        return date(year, 1, 1), date(year + 1, 1, 1)
    first = date(year, _NUMBERS.get(month) or int(month), int(day or 1))
    return first, first + timedelta(1) if day else (first + timedelta(31)).replace(day=1)

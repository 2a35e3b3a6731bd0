"""Parse a timestamp in any common format. A timestamp without a zone is UTC."""

from __future__ import annotations

import re
from contextlib import suppress
from datetime import UTC, date, datetime, timedelta

from mnemolog.domain.values.errors import Malformed
from mnemolog.domain.values.time_input import check_local_time, explain_mistake

_NUMBER = re.compile(r"\d+(?:[.,]\d+)?")
_DAY_AND_MONTH = re.compile(r"(?<![\d:./-])(\d{1,2})([./-]) ?(\d{1,2})\2 ?\d{2,4}\b")
"""Matches `4.5.2026` or `05/04/26`, and captures the first number, the separator and the second number."""
_YEAR_FIRST = re.compile(
    r"(?<![\d:./-])(?P<year>\d{4}) ?(?:(?P<sign>[./-])|[年년]) ?(?P<month>\d\d?) ?(?(sign)(?P=sign)|[月월]) ?"
    r"(?P<day>\d\d?)(?![\d:])(?:\.| ?[日일])?"
)
"""Matches `2026/5/4`, `2026. 5. 4.`, `2026年5月4日` or `2026년 5월 4일`."""
_OFFSET = re.compile(r"(?:GMT|UTC)(?=[+-]\d)| \([^()]*\)$|\[[\w/]+\]$")
"""Text to strip, because dateutil reverses the sign of GMT+2 and cannot parse long zone names."""
_ZONES = {"EST": -5, "EDT": -4, "CDT": -5, "MST": -7, "MDT": -6, "PST": -8, "PDT": -7, "CET": 1, "CEST": 2, "JST": 9}
"""UTC offsets in hours. A zone that is unknown to this table and dateutil is an error, unless it has an offset."""
_SHEET_DAYS = range(20_000, 80_000)
"""Spreadsheets store dates as days since `_SHEET_EPOCH`. This range covers 1954 to 2119."""
_SHEET_EPOCH = datetime(1899, 12, 30, tzinfo=UTC)
_LATEST_SECOND = 1e11
_MONTHS = 12
_EMPTY = {"", "0", "null", "none", "nan", "nat", "n/a", "-"}


def parse_time(value: object, *, day_first: bool | None = None) -> str | None:
    """Convert a time to ISO 8601 in UTC, or return None for an empty value. Raises Malformed.

    A time without a zone is taken as UTC.
    """
    try:
        match value:
            # Unwrap the formats used in MongoDB and Firestore exports.
            case {"$date": inner} | {"$numberLong": inner} | {"seconds": inner} | {"_seconds": inner}:
                return parse_time(inner, day_first=day_first)
            case int() | float() if value > 1:
                moment = _parse_number(value)
            case str() if value.strip().lower() not in _EMPTY:
                moment = _parse_text(" ".join(value[:100].split()), day_first=day_first)
            case _:
                return None
        return (moment if moment.tzinfo else moment.replace(tzinfo=UTC)).astimezone(UTC).isoformat()
    except Malformed:
        raise
    except (ValueError, ArithmeticError, OSError):
        message = f"cannot parse the timestamp {str(value)[:60]!r}. Use a format such as 2026-05-04T08:30:00+02:00"
        raise Malformed(message) from None


def _parse_number(number: float) -> datetime:
    if int(number) in _SHEET_DAYS:
        return _SHEET_EPOCH + timedelta(seconds=round(number * 86_400))
    # Guess the unit. A number above the limit can't be in seconds, because that would be after the year 5000.
    for _ in ("milli", "micro", "nano"):
        if number > _LATEST_SECOND:
            number /= 1_000
    return datetime.fromtimestamp(number, UTC)


def _parse_text(text: str, *, day_first: bool | None) -> datetime:
    # Digits such as 2026, 20260504 or 20260504083000 are a date rather than a Unix timestamp.
    if _NUMBER.fullmatch(text) and not re.fullmatch(r"(19|20)\d\d(\d{4}(\d{6})?)?", text):
        return _parse_number(float(text.replace(",", ".")))
    if not text.isdigit():
        if explain_mistake(text):  # Reject known mistakes here, because dateutil would misread them.
            raise ValueError(text)
        with suppress(ValueError):
            return datetime.fromisoformat(check_local_time(text))
    from dateutil.parser import parse

    text, day_first = _settle_order(_OFFSET.sub("", text), day_first=day_first)
    moment: datetime = parse(text, default=datetime(1, 1, 1, tzinfo=UTC), dayfirst=day_first, tzinfos=_find_offset)
    if moment.year == 1:  # The default year was used, so the text has no year.
        raise ValueError(text)
    return moment


def _settle_order(text: str, *, day_first: bool | None) -> tuple[str, bool]:
    leading, trailing = _YEAR_FIRST.search(text), _DAY_AND_MONTH.search(text)
    if leading and not (trailing and trailing.start() < leading.start()):
        # Parse this ourselves, because dateutil would swap the month and day if the month were above 12.
        day = date(*map(int, leading.group("year", "month", "day")))
        return f"{text[: leading.start()]}{day} {text[leading.end() :]}", False
    return text, trailing is not None and _is_day_first(trailing, given=day_first)


def _is_day_first(date_match: re.Match[str], *, given: bool | None) -> bool:
    """Return whether a date starts with the day. Raises Malformed for 05/04/2026 unless the order is `given`.

    A date with dots is never ambiguous: 4.5.2026 is in May.
    """
    if given is not None:
        return given
    first = int(date_match[1])
    second = int(date_match[3])
    if date_match[2] != "." and first != second and max(first, second) <= _MONTHS:
        message = f"the date {date_match[0]} is ambiguous. Pass --dates day-first or --dates month-first"
        raise Malformed(message)
    return second <= _MONTHS


def _find_offset(zone: str | None, offset: int | None) -> int:
    """Return a zone's offset in seconds, as dateutil's `tzinfos` callback. Raises ValueError for an unknown zone."""
    if offset is None and zone and zone not in _ZONES:
        raise ValueError(zone)
    return offset if offset is not None else _ZONES.get(zone or "", 0) * 3_600

"""Parse times as people write them on the command line.

1. A time without a zone is local. Specify a zone as in `2026-12-18 14:00 Europe/Berlin`, or with `Z` or `+01:00`.
2. Days and months, including words like `yesterday`, are periods. We use the start of the period, unless the option
   sets an upper limit. In that case we use its end, or the current time for today.
3. If a time was not given exactly, with seconds and zone, the result describes how it was interpreted.
4. A time that is skipped by daylight saving maps to the time shown on the clock instead. If a time occurs twice, we use
   the first occurrence, or the second for an upper limit.
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from datetime import UTC, date, datetime, time, timedelta, tzinfo

from mnemolog.domain.values.time_input import check_local_time
from mnemolog.domain.values.times import from_datetime, to_text
from mnemolog.inputs.local_times import convert_time
from mnemolog.inputs.timezones import parse_timezone

_DAYS = ("monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday")
_MONTHS = ("jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec")
_AGO = re.compile(
    r"(?P<count>\d{1,6}|an?|one)\s*(?P<unit>s|m|h|d|w|sec|min|second|minute|hour|day|week|month|year)s?(\s+ago)?"
)
"""Matches a duration such as `90m`, `2 days ago` or `an hour ago`."""
_UNIT_SECONDS = {"s": 1, "m": 60, "h": 3_600, "d": 86_400, "w": 604_800}
_ELAPSED_UNITS = frozenset({"s", "sec", "second", "m", "min", "minute", "h", "hour"})
"""These units measure elapsed time, regardless of daylight saving. Longer units follow the calendar."""
_CLOCK = re.compile(r"(\d{1,2})(?::(\d{2}))?(?::(\d{2})(?:[.,](\d{1,6}))?)?\s*(am|pm)?")
"""Matches `14:30`, `14:30:05.25` or `2pm`. The groups are hour, minute, second, fraction, and am or pm."""
_DATES = (
    # ^Matches 2026-12-18, 2026/12/18, or a month such as 2026-12.
    re.compile(r"(?P<year>\d{4})[-/.](?P<month>\d{1,2})(?:[-/.](?P<day>\d{1,2}))?"),
    # 18.12.2026
    re.compile(r"(?P<day>\d{1,2})\.(?P<month>\d{1,2})\.(?P<year>\d{4})"),
    # 18 dec 2026
    re.compile(r"(?P<day>\d{1,2})\.? (?P<name>[a-z]{3,9})\.?,? (?P<year>\d{4})"),
    # december 18, 2026
    re.compile(r"(?P<name>[a-z]{3,9})\.? (?P<day>\d{1,2}),? (?P<year>\d{4})"),
)
_AMBIGUOUS = re.compile(r"\d{1,2}/\d{1,2}/\d{2,4}.*")
"""Matches a date such as `01/02/2026`, which could start with either the day or the month."""
_MICROS_BY_DIGITS = {10: 1_000_000, 13: 1_000, 16: 1}
"""The unit of a Unix time, by its length: seconds, milliseconds, or microseconds as in a published fact."""
_NOON = 12
_MONTHS_PER_YEAR = 12


@dataclass(frozen=True, slots=True)
class ParsedTime:
    """A parsed timestamp in µs. If the input was not exact, `said` describes how it was interpreted."""

    at: int
    said: str = ""


@dataclass(frozen=True, slots=True)
class _Span:
    begin: datetime
    end: datetime | None = None


class ExplainedMistake(ValueError):
    """An invalid time, with an explanation for the user."""


def is_duration(text: str) -> bool:
    """Return whether a text is a duration, such as `90m` or `2 days ago`."""
    return _AGO.fullmatch(" ".join(text.lower().split())) is not None


def parse_moment(text: str, now: int, *, until: bool = False, zone: tzinfo | None = None) -> ParsedTime:
    """Parse a time relative to `now` (µs), in `zone` or else the machine's zone.

    With `until`, a day or a month means its end, or now if it is still running. Raises ValueError.
    """
    normalized = " ".join(text.split())
    if normalized.isdecimal() and len(normalized) in _MICROS_BY_DIGITS:
        return _describe_time(int(normalized) * _MICROS_BY_DIGITS[len(normalized)], zone)

    iso_time = _parse_iso(normalized)
    if iso_time is not None:
        if iso_time.tzinfo is not None:
            return ParsedTime(from_datetime(iso_time))
        return _describe_time(_resolve_local_time(iso_time, zone, late=until), zone)

    phrase, zone = _split_zone(normalized, zone)
    return _describe_time(_resolve_phrase(phrase.lower(), now, zone, until=until), zone)


def _resolve_phrase(phrase: str, now: int, zone: tzinfo | None, *, until: bool) -> int:
    """Return the timestamp of a phrase such as `now`, `2 hours ago` or `tuesday at 2pm`. Raises ValueError."""
    if phrase in {"now", ""}:
        return now

    ago = _AGO.fullmatch(phrase)
    if ago and ago["unit"] in _ELAPSED_UNITS:
        seconds = _read_count(ago["count"]) * _UNIT_SECONDS[ago["unit"][0]]
        return now - seconds * 1_000_000

    local_now = _to_local_time(now, zone).replace(tzinfo=None)
    return _resolve_span(_parse_span(phrase, local_now), now, zone, until=until)


def _resolve_span(span: _Span, now: int, zone: tzinfo | None, *, until: bool) -> int:
    """Return the first microsecond of a span. With `until`, return the last, or `now` if the span hasn't ended."""
    if not until or span.end is None:
        return _resolve_local_time(span.begin, zone, late=until)

    first = _resolve_local_time(span.begin, zone, late=False)
    last = _resolve_local_time(span.end, zone, late=False) - 1
    return now if first <= now <= last else last


def _parse_iso(text: str) -> datetime | None:
    """Parse an ISO 8601 date and time, or return None for anything else, including a bare date."""
    if len(text) <= len("2026-12-18") or not text[:4].isdecimal():
        return None

    try:
        # This is a leap second, which Python does not support.
        if leap := re.fullmatch(r"(.*:\d{2}):60(.*)", text):
            return datetime.fromisoformat(check_local_time(f"{leap[1]}:59{leap[2]}")) + timedelta(seconds=1)
        return datetime.fromisoformat(check_local_time(text))
    except ValueError:
        return None


def _split_zone(text: str, zone: tzinfo | None) -> tuple[str, tzinfo | None]:
    """Split off a trailing time zone name. Raises ExplainedMistake for an unknown zone."""
    before, _, last = text.rpartition(" ")
    if before and last.lower() in {"utc", "gmt", "z"}:
        return before, UTC
    if before and "/" in last and not last[0].isdecimal():
        try:
            return before, parse_timezone(last)
        except ValueError as error:
            raise ExplainedMistake(str(error)) from None
    return text, zone


def _parse_span(text: str, local_now: datetime) -> _Span:
    """Parse a day with an optional time, a month, or a phrase such as "2 hours ago". Raises ValueError."""
    if match := _AGO.fullmatch(text):
        return _Span(_subtract_duration(local_now, _read_count(match["count"]), match["unit"]))
    if _AMBIGUOUS.fullmatch(text):
        message = "write the year first: the order of day and month is ambiguous"
        raise ExplainedMistake(message)

    words = text.replace(" at ", " ").removeprefix("last ").split(" ")
    # The longest prefix that names a day wins, and the rest is the time. An empty prefix means today.
    for count in range(len(words), -1, -1):
        day = _parse_day(" ".join(words[:count]), local_now)
        if day is not None:
            begin, end = day
            if time_of_day := " ".join(words[count:]):
                return _Span(datetime.combine(begin, _parse_clock(time_of_day)))
            return _Span(_to_midnight(begin), _to_midnight(end))
    raise ValueError(text)


def _parse_day(text: str, local_now: datetime) -> tuple[date, date] | None:
    """Parse a day or month into a half-open range of dates, or return None."""
    today = local_now.date()
    day_offset = {"": 0, "today": 0, "yesterday": -1, "tomorrow": 1}.get(text)
    if day_offset is None and text in _DAYS:
        # A weekday means its most recent occurrence before today.
        day_offset = -((today.weekday() - _DAYS.index(text) - 1) % 7 + 1)
    if day_offset is not None:
        return today + timedelta(days=day_offset), today + timedelta(days=day_offset + 1)

    for pattern in _DATES:
        if match := pattern.fullmatch(text):
            parts = match.groupdict()
            name = parts.get("name")
            if name is not None and name[:3] not in _MONTHS:
                return None
            month = int(parts["month"]) if name is None else _MONTHS.index(name[:3]) + 1
            first = date(int(parts["year"]), month, int(parts["day"] or 1))
            end = first + timedelta(days=1) if parts["day"] else _add_months(first, 1)
            return first, end
    return None


def _read_count(text: str) -> int:
    return int(text) if text.isdecimal() else 1


def _subtract_duration(local_now: datetime, count: int, unit: str) -> datetime:
    """Subtract days or longer units, keeping the same local time across daylight saving changes."""
    if unit in {"month", "year"}:
        months = count if unit == "month" else count * _MONTHS_PER_YEAR
        return datetime.combine(_add_months(local_now.date(), -months), local_now.time())
    return local_now - timedelta(seconds=count * _UNIT_SECONDS[unit[0]])


def _add_months(day: date, count: int) -> date:
    """Return the same day some months later, or the last day of that month if it is shorter.

    Raises ValueError if the year is out of range.
    """
    year, month = divmod(day.year * _MONTHS_PER_YEAR + day.month - 1 + count, _MONTHS_PER_YEAR)
    for day_of_month in range(day.day, 0, -1):
        try:
            return date(year, month + 1, day_of_month)
        except ValueError:
            if day_of_month == 1:
                raise
    raise ValueError(day)


def _parse_clock(text: str) -> time:
    match = _CLOCK.fullmatch({"noon": "12:00", "midnight": "0:00"}.get(text, text))
    if match is None:
        raise ValueError(text)
    hours, minutes, seconds, fraction, am_or_pm = match.groups(default="")
    if not minutes and not am_or_pm:  # A bare number is not a time.
        raise ValueError(text)

    hour = int(hours)
    if am_or_pm:
        if not 1 <= hour <= _NOON:
            raise ValueError(text)
        hour = hour % _NOON + (_NOON if am_or_pm == "pm" else 0)
    return time(hour, int(minutes or 0), int(seconds or 0), microsecond=int(fraction.ljust(6, "0")))


def _to_midnight(day: date) -> datetime:
    return datetime.combine(day, time())


def _resolve_local_time(local_time: datetime, zone: tzinfo | None, *, late: bool) -> int:
    """Convert a local time to a timestamp (µs). If the time occurs twice, `late` selects the second."""
    first = _attach_zone(local_time.replace(fold=0), zone)
    second = _attach_zone(local_time.replace(fold=1), zone)
    # For a time that was skipped by daylight saving, `second` is earlier than `first`.
    is_ambiguous = from_datetime(second) > from_datetime(first)
    return from_datetime(second if late and is_ambiguous else first)


def _attach_zone(local_time: datetime, zone: tzinfo | None) -> datetime:
    return convert_time(local_time, UTC) if zone is None else local_time.replace(tzinfo=zone)


def _to_local_time(timestamp: int, zone: tzinfo | None) -> datetime:
    utc_time = datetime(1970, 1, 1, tzinfo=UTC) + timedelta(microseconds=timestamp)
    try:
        return utc_time.astimezone(zone)
    except OSError:
        return utc_time


def _describe_time(timestamp: int, zone: tzinfo | None) -> ParsedTime:
    local_time = _to_local_time(timestamp, zone)
    return ParsedTime(timestamp, f"{local_time:%Y-%m-%d %H:%M:%S} {local_time.tzname()}, which is {to_text(timestamp)}")

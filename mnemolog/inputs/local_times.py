"""Give callers' dates and local times an offset, at the entry points that know their time zone.

The rest of the code reads a date as UTC, and refuses a time of day without an offset. A `zone` of None means this
machine's time zone, which is why this module cannot be part of the pure domain.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from datetime import UTC, date, datetime, time, tzinfo
from typing import Any

from mnemolog.domain.values.time_input import check_local_time
from mnemolog.domain.values.times import find_last_day, from_text, is_date, is_timestamp, to_text

Time = datetime | date | str | int
"""A datetime, a date, an ISO 8601 string, or a fact's `time` in µs. Dates and naive datetimes are local time."""
END_FIELDS = frozenset({"until", "answers_until", "as_of", "expires", "through"})
"""The fields in which a date means the end of that day."""
TIME_FIELDS = END_FIELDS | {"since", "answers_since", "before", "created", "created_at"}


def add_offset(text: str, zone: tzinfo | None, *, is_end: bool) -> str:
    """Convert a date or time in `zone` to UTC. Other text is returned unchanged, and rejected later if it is invalid.

    For the end of a period, a date means its last instant. If daylight saving makes the time ambiguous, the later one
    is used.
    """
    with suppress(ValueError):
        moment = datetime.fromisoformat(check_local_time(text))
        if moment.tzinfo is None:
            if not is_end:
                return _to_utc(moment, zone).isoformat()
            if is_date(text):
                moment = datetime.combine(find_last_day(text), time.max)
            return max(_to_utc(moment.replace(fold=fold), zone) for fold in (0, 1)).isoformat()
    return text


def _to_utc(moment: datetime, zone: tzinfo | None) -> datetime:
    try:
        # In Python 3.11, `astimezone` moves a local time that daylight saving skips backwards. In Santiago, where
        # midnight is skipped, a day would then begin on the evening before.
        seconds = moment.replace(tzinfo=zone, microsecond=0).timestamp()
        return datetime.fromtimestamp(seconds, UTC).replace(microsecond=moment.microsecond)
    except (OverflowError, ValueError, OSError):
        # Fall back to UTC for dates near the year 1 or 9999, or before 1970 on Windows.
        return moment.replace(tzinfo=UTC)


def localize_range(since: str | None, until: str | None, zone: tzinfo | None) -> tuple[str | None, str | None]:
    """Add the UTC offset of `zone` to `since` and `until`, where they lack one."""
    return since and add_offset(since, zone, is_end=False), until and add_offset(until, zone, is_end=True)


def localize_operand(operand: object, zone: tzinfo | None) -> object:
    """Add a UTC offset to a time in a `where` filter. A date becomes an interval that covers the whole day."""
    if not isinstance(operand, str):
        return operand
    first = add_offset(operand, zone, is_end=False)
    return f"{first}/{add_offset(operand, zone, is_end=True)}" if is_date(operand) else first


def convert_time(moment: datetime, zone: tzinfo | None) -> datetime:
    """Convert a datetime to `zone`. A naive datetime is local time, except near the year 1 or 9999."""
    with suppress(OverflowError, ValueError, OSError):
        # A subclass may convert differently: a naive `pandas.Timestamp` raises TypeError.
        plain = datetime.combine(moment.date(), moment.timetz())
        return (plain if plain.tzinfo else _to_utc(plain, None)).astimezone(zone)
    return moment if moment.tzinfo else moment.replace(tzinfo=UTC)


def format_time(value: object, *, is_end: bool = False) -> object:
    """Format a time argument as text with a UTC offset. Dates and naive datetimes are treated as local time.

    Text with a time of day is returned unchanged, because we cannot tell whether it came from `now()` or `utcnow()`.
    """
    if isinstance(value, datetime):
        return convert_time(value, UTC).isoformat()
    if isinstance(value, date) or (isinstance(value, str) and is_date(value)):
        return _format_day(str(value), is_end=is_end)
    return to_text(value) if is_timestamp(value) else value


def _format_day(day: str, *, is_end: bool) -> str:
    # Leave a malformed date unchanged, because validation gives a clearer error later.
    with suppress(ValueError):
        instant = from_text(add_offset(check_local_time(day), None, is_end=is_end))
        # If the local day is the same as the UTC day, keep the plain date, so that other clients produce the same
        # command.
        if is_end or instant != from_text(day):
            return to_text(instant)
    return day


def format_operand(operand: object, *, keep_date: bool = False) -> object:
    """Format a time in a `where` filter like `format_time`, except that a date covers the whole local day.

    With `keep_date`, a date is left for the server to interpret in the request's time zone.
    """
    if isinstance(operand, datetime):
        return format_time(operand)
    if isinstance(operand, date | str) and is_date(str(operand)):
        return str(operand) if keep_date else localize_operand(str(operand), None)
    return operand


def format_time_fields(fields: Any) -> Any:
    """Return a copy of a mapping with its times as text. Nested values, such as `metadata`, are left alone."""
    if not isinstance(fields, Mapping):
        return fields
    times = {name: format_time(fields[name], is_end=name in END_FIELDS) for name in TIME_FIELDS if name in fields}
    return {**fields, **times}

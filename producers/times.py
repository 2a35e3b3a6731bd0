"""Convert Python dates and times to the ISO 8601 strings used in events and commands."""

from __future__ import annotations

from collections.abc import Mapping
from datetime import UTC, date, datetime
from typing import Any

from mnemolog.arguments import convert_time
from mnemolog.domain.values.times import is_timestamp, to_text

Time = datetime | date | str | int
"""A datetime, a date, ISO 8601 text, or the `time` of an outcome's fact. A naive datetime is local time."""
_TIME_FIELDS = ("created", "expires", "created_at", "through")


def format_time(time: object) -> object:
    """Return a `Time` as text. Any other value is returned unchanged, for validation to reject."""
    if isinstance(time, datetime):
        return convert_time(time, UTC).isoformat()
    if isinstance(time, date):
        return time.isoformat()
    return to_text(time) if is_timestamp(time) else time


def format_time_fields(fields: Any) -> Any:
    """Return a copy of a mapping with its times as text. Nested values, such as `metadata`, are left alone."""
    if not isinstance(fields, Mapping):
        return fields
    times = {name: format_time(fields[name]) for name in _TIME_FIELDS if name in fields}
    return {**fields, **times}

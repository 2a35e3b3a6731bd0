"""Convert durations in `since` and `until` to times once per call, so that all its requests cover the same period."""

from __future__ import annotations

import time
from collections.abc import Callable
from datetime import date, datetime, timedelta
from typing import Any

from mnemolog.domain.values.errors import Invalid
from mnemolog.domain.values.times import from_datetime, to_text
from mnemolog.inputs.local_times import convert_time
from mnemolog.inputs.moments import is_duration, parse_moment

Bound = str | date | timedelta | int | None
"""The start or the end of a period. A timedelta, or text such as "90m" or "2 days", means that long ago."""


def resolve_period(
    since: Bound, until: Bound, clock: Callable[[], datetime] | None, now: object = None
) -> tuple[Any, Any]:
    """Return both bounds, with each duration counted back from `now`, or else from the clock. Raises Invalid."""
    return _resolve("since", since, clock, now), _resolve("until", until, clock, now)


def _resolve(name: str, bound: Bound, clock: Callable[[], datetime] | None, now: object) -> Any:
    if not (isinstance(bound, timedelta) or (isinstance(bound, str) and is_duration(bound))):
        return bound
    try:
        # The text of `now` may end with a zone's name, as in 2027-01-08T09:00+09:00[Asia/Seoul].
        moment = datetime.fromisoformat(now.partition("[")[0]) if isinstance(now, str) else now or (clock and clock())
        start = from_datetime(convert_time(moment, None)) if isinstance(moment, datetime) else time.time_ns() // 1_000
        if isinstance(bound, timedelta):
            return to_text(start - abs(bound) // timedelta(microseconds=1))
        return to_text(parse_moment(bound, start, until=name == "until").at)
    except (ValueError, OverflowError):
        message = f"{name}: cannot be counted back from the current time; check the duration and `now`"
        raise Invalid(message) from None

"""Look up time zones by their IANA names. This reads the system's zone database, so it is not in the pure domain."""

from __future__ import annotations

from datetime import UTC, datetime, time, tzinfo
from zoneinfo import ZoneInfo

from mnemolog.domain.values.times import is_date

_MAX_NAME_LENGTH = 64


def parse_timezone(name: str) -> tzinfo:
    """Return the zone with an IANA name, such as `Asia/Seoul`. `UTC` needs no zone database. Raises ValueError."""
    if name == "UTC":
        return UTC
    if zone := _find_zone(name):
        return zone
    has_database = _find_zone("Europe/Berlin") is not None
    remedy = (
        "use an IANA name such as Europe/Berlin"
        if has_database
        else "this system has no time zone database, so install one with `pip install tzdata`"
    )
    message = f"there is no time zone named {name[:_MAX_NAME_LENGTH]!r}; {remedy}"
    raise ValueError(message)


def localize_range(since: str | None, until: str | None, zone: tzinfo | None) -> tuple[str | None, str | None]:
    """Return two ISO-8601 bounds with offsets. A day or a time without one is in `zone`, or else in this machine's.

    A person or a model means local time, while the API reads a time without an offset as UTC.
    """
    return since and _add_offset(since, time.min, zone), until and _add_offset(until, time.max, zone)


def _add_offset(text: str, time_of_day: time, zone: tzinfo | None) -> str:
    try:
        moment = datetime.fromisoformat(text)
        if moment.tzinfo:
            return text
        if is_date(text):
            moment = datetime.combine(moment, time_of_day)
        moment = moment.replace(tzinfo=zone) if zone else moment.astimezone()
        return moment.astimezone(UTC).isoformat()
    except (ValueError, OverflowError, OSError):  # The API reports an invalid time, and takes the calendar's ends.
        return text


def _find_zone(name: str) -> ZoneInfo | None:
    try:
        return ZoneInfo(name) if len(name) <= _MAX_NAME_LENGTH else None
    # With the package tzdata, a name is imported as a module and opened as a file, and either can fail in its own way.
    except (KeyError, ValueError, OSError, TypeError):
        return None

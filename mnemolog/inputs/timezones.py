"""Look up time zones by their IANA names. This reads the system's zone database, so it is not in the pure domain."""

from __future__ import annotations

from datetime import UTC, tzinfo
from zoneinfo import ZoneInfo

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
    message = f"unknown time zone {name[:_MAX_NAME_LENGTH]!r}; {remedy}"
    raise ValueError(message)


def _find_zone(name: str) -> ZoneInfo | None:
    try:
        return ZoneInfo(name) if len(name) <= _MAX_NAME_LENGTH else None
    # With the tzdata package, a name is imported as a module and opened as a file, and either step can fail.
    except (KeyError, ValueError, OSError, TypeError):
        return None

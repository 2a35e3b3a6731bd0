"""Count events by group, in the same bounded scan that lists them.

We store no counters, so counts always agree with lists, and there is nothing extra to update after an erasure.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Sequence
from datetime import UTC, datetime, tzinfo
from typing import Any

from pydantic import Field, field_validator, model_validator

from mnemolog.domain.values.times import SECOND, to_text
from mnemolog.inputs.timezones import parse_timezone
from mnemolog.projections.event_search import FoundEvent
from mnemolog.projections.queries import StoreQueries
from mnemolog.service.events.event_pages import visit_matches
from mnemolog.service.events.event_queries import EventSelection, open_search
from mnemolog.service.events.models import EventFilters, get_agent
from mnemolog.service.models import ResultModel
from mnemolog.service.paging import MAX_LIMIT
from mnemolog.service.recall_times import Timezone
from mnemolog.service.timezone_argument import apply_timezone

_QUARTER_HOUR = 900 * SECOND
"""Days begin on a quarter hour in every time zone, so clients can add these counts up into local days."""


def _find_quarter_hour(found: FoundEvent) -> int:
    return found[0]["stored"] // _QUARTER_HOUR * _QUARTER_HOUR


_GROUPS: dict[str, Callable[[FoundEvent], str | int | None]] = {
    "type": lambda found: found[0]["type"],
    "agent": lambda found: get_agent(found[0]),
    "user": lambda found: found[2],
    "writer": lambda found: found[0]["writer"],
    "day": _find_quarter_hour,
    "quarter_hour": _find_quarter_hour,
}


class EventCountQuery(EventFilters):
    """The events to count, and how to group them."""

    by: str | None = Field(
        default=None,
        description="the groups, separated by commas: `type`, `agent`, `user`, `writer`, and the `day` when an event"
        " was stored. A client that has no name for its time zone can build its days from `quarter_hour`.",
    )
    timezone: Timezone = Field(
        default=None,
        description="the IANA time zone of days (UTC if omitted), and of times without an offset",
    )

    @model_validator(mode="before")
    @classmethod
    def _localize_times(cls, arguments: dict[str, Any]) -> dict[str, Any]:
        return arguments | apply_timezone("events.count", cls, arguments)

    @field_validator("by")
    @classmethod
    def _check_groups(cls, by: str | None) -> str | None:
        names = by.split(",") if by else []
        if unknown := [name for name in names if name not in _GROUPS]:
            message = f"events can be counted by type, agent, user, writer and day, but not by {unknown[0][:64]!r}"
            raise ValueError(message)
        if len(set(names)) < len(names):
            message = "names a group twice"
            raise ValueError(message)
        return by


class EventCounts(ResultModel):
    """Partial sums. Repeat the request with `next` as `after` until it is null, and add up the counts of each group."""

    items: list[dict[str, str | int | None]] = Field(description="each group's values of `by`, and its `count`")
    next: str | None


async def count_matches(queries: StoreQueries, selection: EventSelection, request: EventCountQuery) -> EventCounts:
    """Count the matches that one request may scan."""
    search = await open_search(queries, selection, 2 * MAX_LIMIT)
    names = request.by.split(",") if request.by else []
    getters = [_GROUPS[name] for name in names]
    keys: list[tuple[str | int | None, ...]] = []
    cursor = await visit_matches(search, lambda found: keys.append(tuple([get(found) for get in getters])))

    zone = parse_timezone(request.timezone) if request.timezone else UTC
    counts = Counter[tuple[str | None, ...]]()
    for key, count in Counter(keys).items():
        counts[_format_key(names, key, zone)] += count
    items = [{**dict(zip(names, key, strict=True)), "count": count} for key, count in counts.items()]
    return EventCounts(items=items, next=cursor)


def _format_key(names: Sequence[str], key: Sequence[str | int | None], zone: tzinfo) -> tuple[str | None, ...]:
    def format_time(name: str, time: int) -> str:
        return datetime.fromtimestamp(time // SECOND, zone).date().isoformat() if name == "day" else to_text(time)

    return tuple(
        format_time(name, value) if isinstance(value, int) else value for name, value in zip(names, key, strict=True)
    )

"""Count events or sum a numeric field by group, using the same bounded scan that lists events.

No counters are stored. Counts therefore always agree with the listed events, and never include erased ones.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime, tzinfo
from itertools import product
from math import prod
from typing import Any

from pydantic import Field, field_validator, model_validator

from mnemolog.domain.values.condition_parser import parse
from mnemolog.domain.values.paths import Path, Scalar
from mnemolog.domain.values.reports import MOST_GROUPS, TOO_MANY_GROUPS, add_numbers, is_path
from mnemolog.domain.values.times import SECOND, to_text
from mnemolog.inputs.local_times import convert_time
from mnemolog.inputs.timezones import parse_timezone
from mnemolog.projections.event_search import FoundEvent
from mnemolog.projections.queries import StoreQueries
from mnemolog.service.errors import invalid_argument
from mnemolog.service.events.event_pages import visit_matches
from mnemolog.service.events.event_queries import EventSelection, open_search
from mnemolog.service.events.models import EVENT_FIELDS, EventFilters, get_agent
from mnemolog.service.models import ResultModel
from mnemolog.service.paging import MAX_LIMIT
from mnemolog.service.recall_times import Timezone
from mnemolog.service.timezone_argument import apply_timezone

_QUARTER_HOUR = 900 * SECOND
"""Events are first counted by quarter hour, because midnight falls on a quarter hour in every time zone."""
_MOST_NAMES = 16
_SUMMED_TWICE = (
    "an event has several values for `by` and several numbers, so they would be added to each of its groups; select one"
    " item of the list, as in body.items.0.price"
)
_Key = tuple[Scalar, ...]


def _find_stored_quarter(found: FoundEvent) -> int:
    return found[0]["stored"] // _QUARTER_HOUR


def _find_created_quarter(found: FoundEvent) -> int:
    return found[0].get("occurred", found[0]["created"]) // _QUARTER_HOUR


_TIME_GROUPS = {
    "day": _find_stored_quarter,
    "quarter_hour": _find_stored_quarter,
    "created_day": _find_created_quarter,
    "created_quarter_hour": _find_created_quarter,
}
_GROUPS: dict[str, Callable[[FoundEvent], Scalar]] = {
    "type": lambda found: found[0]["type"],
    "agent": lambda found: get_agent(found[0]),
    "session": lambda found: found[1],
    "user": lambda found: found[2],
    "writer": lambda found: found[0]["writer"],
    **_TIME_GROUPS,
}


class EventCountQuery(EventFilters):
    """A request to count events: which events to include, how to group them, and which number to add up."""

    by: str | None = Field(
        default=None,
        description="the groups, separated by commas: `type`, `agent`, `user`, `session`, `writer`, the `day` when an"
        " event was stored, its `created_day`, or a path such as `body.tool`. A client that has no name for its time"
        " zone can build its days from `quarter_hour` and `created_quarter_hour`.",
    )
    sum: str | None = Field(default=None, description="the path of a number to add up, such as `body.cost`")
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
        if len(set(names)) < len(names) or len(names) > _MOST_NAMES:
            message = f"must name each group only once, and at most {_MOST_NAMES} groups"
            raise ValueError(message)
        for name in names:
            if name not in _GROUPS:
                _check_path(name, "type, agent, user, session, writer, day, created_day or a path")
        return by

    @field_validator("sum")
    @classmethod
    def _check_sum(cls, path: str | None) -> str | None:
        if path is not None and "," in path:
            message = "must be one path; make a request for each sum"
            raise ValueError(message)
        if path is not None:
            _check_path(path, "a path")
        return path


def _check_path(path: str, expected: str) -> None:
    """Raise ValueError unless a path starts with `body.` or `metadata.`, and would also be valid in `where`."""
    if not is_path(path):
        message = f"must be {expected} that begins with `body.` or `metadata.`, not {path[:64]!r}"
        raise ValueError(message)
    parse({path: None}, EVENT_FIELDS)


class EventCounts(ResultModel):
    """Partial counts and sums for each group.

    To get the totals, repeat the request with `next` as `after` until `next` is null, and add up the results.
    """

    items: list[dict[str, Scalar]] = Field(
        description="each group's values of `by`, and its `count`. With `sum`, also the `sum`, how many `numbers` it"
        " includes, and how many values were left out as `not_numbers`."
    )
    next: str | None


@dataclass(slots=True)
class _Group:
    count: int = 0
    numbers: list[float] = field(default_factory=list)
    not_numbers: int = 0


class _Report:
    """Accumulates the count and sum of each group during one request."""

    def __init__(self, names: Sequence[str], summed: str | None) -> None:
        self._fields = [name for name in names if name in _GROUPS]
        self._paths = {name: Path(name) for name in names if name not in _GROUPS}
        self._getters = [_GROUPS[name] for name in self._fields]
        self._summed = Path(summed) if summed else None
        self._groups = defaultdict[_Key, _Group](_Group)
        self.event_count = 0

    def add(self, found: FoundEvent) -> None:
        """Add an event to its group. If a path leads to a list, the event belongs to the group of each value."""
        self.event_count += 1
        key = tuple([get(found) for get in self._getters])
        if not (self._paths or self._summed):
            self._groups[key].count += 1
            return

        document = {"body": found[0]["body"], "metadata": found[0].get("metadata")}
        values = [dict.fromkeys(path.find(document) or [None]) for path in self._paths.values()]
        numbers, not_numbers = self._read_numbers(document)
        group_count = prod(map(len, values))
        if group_count > 1 and len(numbers) > 1:
            raise invalid_argument(_SUMMED_TWICE, "sum")
        if values and max(group_count, len(self._groups)) > MOST_GROUPS:
            raise invalid_argument(TOO_MANY_GROUPS, "by")

        for path_values in product(*values):
            group = self._groups[key + path_values]
            group.count += 1
            group.numbers += numbers
            group.not_numbers += not_numbers

    def _read_numbers(self, document: dict[str, Any]) -> tuple[list[float], int]:
        """Return an event's numbers at the summed path, and a count of the other values there, ignoring nulls."""
        values = self._summed and self._summed.find(document)
        # None means that the path does not exist. An empty list means that it ends at an object or at an empty list,
        # which counts as one value that is not a number.
        if not values:
            return [], values is not None
        numbers = [value for value in values if isinstance(value, int | float) and not isinstance(value, bool)]
        return numbers, len(values) - len(numbers) - values.count(None)

    def list_groups(self, zone: tzinfo) -> list[dict[str, Scalar]]:
        """Return a row for each group. Raises ServiceError.

        Times are counted in quarter hours during the scan. Grouping by day merges them here into the days of `zone`.
        """
        joined = defaultdict[_Key, _Group](_Group)
        names = [*self._fields, *self._paths]
        for key, group in self._groups.items():
            total = joined[tuple([_format_value(name, value, zone) for name, value in zip(names, key, strict=True)])]
            total.count += group.count
            total.numbers += group.numbers
            total.not_numbers += group.not_numbers
        return [dict(zip(names, key, strict=True)) | self._format_figures(group) for key, group in joined.items()]

    def _format_figures(self, group: _Group) -> dict[str, Scalar]:
        if self._summed is None:
            return {"count": group.count}
        try:
            total = add_numbers(group.numbers)
        except ValueError as error:
            raise invalid_argument(str(error), "sum") from None
        return {"count": group.count, "sum": total, "numbers": len(group.numbers), "not_numbers": group.not_numbers}


async def count_matches(
    queries: StoreQueries, selection: EventSelection, request: EventCountQuery
) -> tuple[EventCounts, int]:
    """Count matching events until the request's scan limit is reached. Raises ServiceError.

    Returns the counts by group, and the total number of events counted.
    """
    search = await open_search(queries, selection, 2 * MAX_LIMIT)
    report = _Report(request.by.split(",") if request.by else [], request.sum)
    cursor = await visit_matches(search, report.add)
    zone = parse_timezone(request.timezone) if request.timezone else UTC
    return EventCounts(items=report.list_groups(zone), next=cursor), report.event_count


def _format_value(name: str, value: Scalar, zone: tzinfo) -> Scalar:
    if name not in _TIME_GROUPS or not isinstance(value, int):
        return value
    time = value * _QUARTER_HOUR
    return (
        convert_time(datetime.fromisoformat(to_text(time)), zone).date().isoformat()
        if name.endswith("day")
        else to_text(time)
    )

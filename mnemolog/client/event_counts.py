"""Add up the partial sums of `GET /events/count`, for both clients and the shell."""

from __future__ import annotations

import logging
from collections import Counter, defaultdict
from collections.abc import Mapping, Sequence
from datetime import date, datetime
from typing import Any

from mnemolog.client import models
from mnemolog.client.models import Json, Page
from mnemolog.client.requests import ClientRequest, make_request
from mnemolog.domain.values.errors import Invalid
from mnemolog.domain.values.reports import MOST_GROUPS, TOO_MANY_GROUPS, add_numbers, is_path
from mnemolog.inputs.local_times import convert_time

_log = logging.getLogger("mnemolog")
_read_sums = models.page(dict)
_QUARTER_HOURS = {"day": "quarter_hour", "created_day": "created_quarter_hour"}


class Sums(Counter[Any]):
    """The sum of each group, as `sum_events` returns it.

    `not_numbers` counts the values that were left out because they are not numbers, such as the text "0.25".
    """

    not_numbers = 0


class EventTally:
    """Accumulates the server's partial results for one call of `count_events` or `sum_events`.

    Send each request from `next_request`, and pass its result to `add`. Raises Invalid if `by` is neither a name nor a
    list of names.
    """

    def __init__(self, by: str | Sequence[str] | None, filters: Mapping[str, Any], summed: str | None = None) -> None:
        names: Any = [by] if isinstance(by, str) else by or []
        if not isinstance(names, Sequence) or not all(
            isinstance(name, str) and name and "," not in name for name in names
        ):
            message = 'by: must be a name or a list of names, such as ["body.tool", "day"]'
            raise Invalid(message)
        # If no time zone is given, ask the server to group by quarter hour, and combine those groups into local days
        # here. We cannot send the local zone to the server, because Python cannot tell its name.
        self._fields = [name if filters.get("timezone") else _QUARTER_HOURS.get(name, name) for name in map(str, names)]
        self._is_single = isinstance(by, str)
        self._summed = summed
        self._arguments = {**filters, "by": ",".join(self._fields) or None, "sum": summed}
        self._parts = defaultdict[tuple[Any, ...], list[float]](list)
        self._value_counts = Counter[str]()
        self._after: str | None = None
        self._is_finished = False

    def next_request(self) -> ClientRequest[Page[Json]] | None:
        """Return the request for the next partial sums, or None if all have been added."""
        return (
            None
            if self._is_finished
            else make_request("events.count", _read_sums, **self._arguments, after=self._after)
        )

    def add(self, page: Page[Json]) -> None:
        """Add the partial sums of one request. Raises Invalid if there are too many groups."""
        for group in page:
            key = tuple(_decode(field, group[field]) for field in self._fields)
            self._parts[key].append(group["count" if self._summed is None else "sum"])
            self._value_counts.update({name: group.get(name, 0) for name in ("numbers", "not_numbers")})
        if len(self._parts) > MOST_GROUPS and any(map(is_path, self._fields)):
            message = f"by: {TOO_MANY_GROUPS}"
            raise Invalid(message)
        self._after, self._is_finished = page.next, page.next is None

    def finish_counts(self) -> Counter[Any]:
        """Return the count of each group."""
        return Counter(self._list_totals())

    def _list_totals(self) -> dict[Any, Any]:
        """Return each group's total, sorted by group. Warns if a path looks like a typo, and may raise Invalid."""
        for position, field in enumerate(self._fields):
            if self._parts and is_path(field) and all(key[position] is None for key in self._parts):
                _log.warning("none of the matching events has a value at %s; check the path", field)
        keys = sorted(self._parts, key=lambda key: [(value is None, isinstance(value, str), value) for value in key])
        try:
            return {key[0] if self._is_single else key: add_numbers(self._parts[key]) for key in keys}
        except ValueError as error:
            raise Invalid(str(error)) from None

    def finish_sums(self) -> Sums:
        """Return the sums. Log a warning if some values were not numbers, or if the path never led to a number."""
        sums = Sums(self._list_totals())
        sums.not_numbers = self._value_counts["not_numbers"]
        if sums.not_numbers:
            _log.warning("the sum of %s leaves out values that are not numbers: %d", self._summed, sums.not_numbers)
        elif sums and not self._value_counts["numbers"]:
            _log.warning("none of the matching events has a number at %s; check the path", self._summed)
        return sums


def _decode(field: str, value: Any) -> Any:
    if field in _QUARTER_HOURS.values():
        return convert_time(datetime.fromisoformat(value), None).date()
    return date.fromisoformat(value) if field in _QUARTER_HOURS else value

"""Add up the partial sums of `GET /events/count`, for both clients and the shell."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from datetime import date, datetime
from typing import Any, Literal

from mnemolog.client import models
from mnemolog.client.models import Json, Page
from mnemolog.client.requests import ClientRequest, make_request
from mnemolog.domain.values.errors import Invalid

EventGroup = Literal["type", "agent", "user", "writer", "day"]
_read_sums = models.page(dict)


class EventTally:
    """One call of `count_events`. Raises Invalid if `by` is neither a name nor a list of names."""

    def __init__(self, by: str | Sequence[str] | None, filters: Mapping[str, Any]) -> None:
        names: Any = [by] if isinstance(by, str) else by or []
        if not isinstance(names, Sequence) or not all(isinstance(name, str) and name.isidentifier() for name in names):
            message = 'by: must be a name or a list of names, such as ["type", "day"]'
            raise Invalid(message)
        # Python doesn't know the local time zone's name, so we ask for quarter hours and add them up into local days.
        day = "day" if filters.get("timezone") else "quarter_hour"
        self._fields = [day if name == "day" else name for name in names]
        self._is_single = isinstance(by, str)
        self._filters = filters

    def request(self, after: str | None) -> ClientRequest[Page[Json]]:
        """Return the request for the sums that follow a cursor."""
        return make_request("events.count", _read_sums, **self._filters, by=",".join(self._fields) or None, after=after)

    def add_up(self, sums: Iterable[Json]) -> Counter[Any]:
        """Return the count of each group, sorted by group."""
        counts = Counter[tuple[Any, ...]]()
        for partial_sum in sums:
            counts[tuple(_decode(field, partial_sum[field]) for field in self._fields)] += partial_sum["count"]
        keys = sorted(counts, key=lambda key: [(value is None, value) for value in key])
        return Counter({key[0] if self._is_single else key: counts[key] for key in keys})


def _decode(field: str, value: Any) -> Any:
    if field == "quarter_hour":
        return datetime.fromisoformat(value).astimezone().date()
    return date.fromisoformat(value) if field == "day" else value

"""Scan events or sessions a few rows at a time, stopping at the limits on page size and on work per request.

When a limit is reached, a paged request returns early with a cursor. A request that has no cursor, such as `last`, is
refused instead, because a truncated list would look complete.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Awaitable, Callable, Iterable, Mapping
from functools import partial
from typing import Any, Generic, NamedTuple, TypeVar

from mnemolog.domain.integrity import canonical_json
from mnemolog.domain.ports.queries import CountedPage, EventFilter, EventRow
from mnemolog.domain.values.conditions import Condition
from mnemolog.domain.values.outcomes import Reason
from mnemolog.projections.event_search import Candidate
from mnemolog.projections.queries import StoreQueries
from mnemolog.projections.scans import evaluate_in_turn, take_turn
from mnemolog.service.errors import ServiceError
from mnemolog.service.paging import PAGE_BYTES, ROWS_AT_ONCE, exceeds_page

_MAX_SCANNED = 2_000
"""The maximum number of index entries that one request scans, even if few of them match.

Rows that a prefilter rejects don't count here, although their bytes still count towards the request's budget.
"""
_COMPARISON_WEIGHT = 4
"""The factor by which a row's size is multiplied for each comparison, when we estimate the cost of a scan.

Walking through many small values is slower than copying them.
"""
_LOOK_AHEAD_COST = 1 << 20
"""Once a page is full, scan this much further for another match, to avoid returning a cursor to an empty page."""
_TURN_COST = 1 << 16
"""The amount of work after which a scan yields to other requests.

Small reads from a data folder never yield by themselves.
"""
_Item = TypeVar("_Item")


class Search(NamedTuple, Generic[_Item]):
    """Describes a query: how to read the candidate items, and the condition that they must meet."""

    read: Callable[[int], Awaitable[Iterable[Candidate[_Item]] | None]]
    """A function that reads up to the given number of further candidates, and returns None at the end."""
    where: Condition | None
    describe: Callable[[_Item], Mapping[str, Any]]
    """A function that returns an item's fields, for testing against `where`."""
    cursor_format: str = "{score}.{id}"


async def visit_matches(
    search: Search[_Item], visit: Callable[[_Item], object], limit: int | None = None
) -> str | None:
    """Call `visit` for each match, and return a cursor if the scan stopped early.

    The scan stops after `limit` matches, or when the request has used up its budget. A row costs its size in bytes
    times the number of comparisons. Skipped rows count too, so that a filter with few matches cannot scan forever.
    """
    read, where, describe, cursor_format = search
    limit = _MAX_SCANNED if limit is None else limit
    last_score, last_id = 0, ""
    matched = scanned = spent = 0
    most_scanned, most_spent = _MAX_SCANNED, math.inf
    weight = _COMPARISON_WEIGHT * where.size if where and where.size else 1
    while True:
        # While every row matches, one extra row is enough to detect a next page.
        count = min(max(limit + 1 - matched, scanned - matched), most_scanned + 1 - scanned)
        async with take_turn(where):
            if (batch := await read(count)) is None:
                return None
            for score, identifier, size, item in batch:
                cost = size * weight
                scanned, spent = scanned + 1, spent + cost
                if exceeds_page(scanned, spent, most_scanned) or spent > most_spent:
                    return cursor_format.format(score=last_score, id=last_id)
                if spent % _TURN_COST < cost:
                    await asyncio.sleep(0)

                if item and (
                    where is None or await evaluate_in_turn(where, size, partial(where.holds, describe(item)))
                ):
                    if matched == limit:
                        return cursor_format.format(score=last_score, id=last_id)
                    visit(item)
                    matched += 1
                    if matched == limit:
                        most_scanned, most_spent = min(scanned + ROWS_AT_ONCE, most_scanned), spent + _LOOK_AHEAD_COST
                last_score, last_id = score, identifier


async def read_counted_page(
    queries: StoreQueries, tenant: str, session: str, event_filter: EventFilter
) -> CountedPage[EventRow]:
    """Return a page for DataRobot's SDKs. Raises ServiceError if it is too large, as they cannot detect truncation."""
    # It is safe to read the whole page at once, because the route allows at most 100 rows.
    page = await queries.events(tenant, session, event_filter)
    if exceeds_page(len(page.items), sum(map(measure_row, page.items)), len(page.items)):
        advice = "ask for at most 60 at a time, and page through them with `limit` and `offset`"
        raise too_large_error(advice)
    return page


def too_large_error(advice: str) -> ServiceError:
    """Return the error for a request without a cursor whose events do not fit into a page."""
    return ServiceError(Reason.TOO_LARGE, f"these events exceed the page limit of {PAGE_BYTES >> 20} MiB; {advice}")


def measure_row(row: Mapping[str, Any]) -> int:
    """Return the size of a row that has already been decoded, in bytes."""
    return len(canonical_json.dumps(row))

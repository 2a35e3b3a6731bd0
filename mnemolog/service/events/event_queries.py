"""Answer queries for events and sessions. Each query scans one index, and `visit_matches` applies its `where`."""

from __future__ import annotations

from typing import NamedTuple

from mnemolog.domain.integrity.canonical_json import dumps_fast
from mnemolog.domain.ports.queries import EventFilter, PageEnd, SessionRow
from mnemolog.domain.ports.storage import NO_END
from mnemolog.domain.values.conditions import Condition
from mnemolog.domain.values.outcomes import Reason
from mnemolog.domain.values.schema import Json
from mnemolog.domain.values.times import ALWAYS
from mnemolog.projections.event_search import Candidate, EventSearch, FoundEvent
from mnemolog.projections.merging import gather
from mnemolog.projections.owner_paging import in_slices
from mnemolog.projections.queries import StoreQueries
from mnemolog.service.context import Context
from mnemolog.service.errors import ServiceError, invalid_argument
from mnemolog.service.events.event_pages import Search, measure_row, too_large_error, visit_matches
from mnemolog.service.events.models import (
    AfterSequence,
    EventFilters,
    EventQuery,
    SessionPage,
    SessionQuery,
    SessionSummary,
    describe_event,
)
from mnemolog.service.models import parse_request
from mnemolog.service.paging import ROWS_AT_ONCE, parse_cursor
from mnemolog.service.streamed import Chunks, encode_page


class EncodedEvents(NamedTuple):
    """An `EventPage` whose items are already encoded as JSON, so that the garbage collector need not scan them."""

    items: list[bytes]
    next: str | None
    beyond_end: bool = False

    def encode(self) -> Chunks:
        """Return the page's JSON."""
        return encode_page("items", self.items, {"next": self.next, "beyond_end": self.beyond_end})


class EventSelection(NamedTuple):
    """The events that a request selects, limited to those that the caller may read.

    `session` is set if the filters name a session.
    """

    ctx: Context
    filters: EventFilters
    where: Condition | None
    session: SessionRow | None


async def open_search(
    queries: StoreQueries, selection: EventSelection, expected: int, order: str = "oldest", *, from_end: bool = False
) -> Search[FoundEvent]:
    """Start a scan of the selected events. Raises ServiceError.

    `expected` is roughly how many events the caller needs. With `from_end`, the newest events come first, but the
    cursor `after` is still interpreted in the given `order`.
    """
    ctx, filters, where, session = selection
    newest_first = order == "newest"
    search = EventSearch(
        ctx.tenant,
        filters.user,
        filters.type or (),
        filters.agent,
        filters.period,
        newest_first=newest_first or from_end,
        is_restricted=ctx.principal.user is not None,
        writer=filters.writer,
        where=where,
    )
    if session is None:
        place = parse_cursor(None if filters.after is None else str(filters.after))
        return Search((await queries.scan_events(search, place, expected)).read, where, _describe)

    sequences = range(NO_END)
    if search.period != ALWAYS:
        sequences = await queries.find_sequences(ctx.tenant, session["id"], search.period)
    if (after := parse_sequence(filters)) is not None:
        start, stop = sequences.start, sequences.stop
        sequences = range(start, min(stop, after)) if newest_first else range(max(start, after + 1), stop)
    return Search(queries.scan_session(search, session, sequences, expected).read, where, _describe, "{score}")


def parse_sequence(filters: EventFilters) -> int | None:
    """Parse the cursor of a query within one session, which is a sequence id. Raises ServiceError."""
    return parse_request(AfterSequence, {"after": filters.after}).after


async def list_events(queries: StoreQueries, selection: EventSelection, request: EventQuery) -> EncodedEvents:
    """Return a page of events. It may be short or even empty, and still have a next page.

    Raises ServiceError if the `last` events do not fit into a page.
    """
    newest_first, limit = request.order == "newest", request.last or request.limit
    search = await open_search(queries, selection, limit + 1, request.order, from_end=request.last is not None)
    items: list[bytes] = []
    cursor = await visit_matches(search, lambda found: items.append(dumps_fast(_describe(found))), limit)
    if request.last is not None:
        if cursor is not None and len(items) < request.last:
            raise _explain_unfinished_last(request)
        items, cursor = items if newest_first else items[::-1], None

    if selection.session and not (items or cursor or newest_first) and (after := parse_sequence(request)) is not None:
        last = await queries.find_last_sequence(selection.ctx.tenant, selection.session["id"])
        return EncodedEvents([], None, beyond_end=0 <= last < after)
    return EncodedEvents(items, cursor)


def _describe(found: FoundEvent) -> Json:
    return describe_event(*found)


async def list_sessions(
    queries: StoreQueries, tenant: str, user: str | None, request: SessionQuery, where: Condition | None
) -> SessionPage:
    """Return a page of the named sessions of one user or of all users, newest first."""
    after = parse_cursor(request.after)
    if after is not None and await _is_event_cursor(queries, tenant, user, after):
        detail = "is a cursor of events; pass the `next` cursor from the previous page of sessions"
        raise invalid_argument(detail, "after")
    of_all_users = queries.scan_sessions(tenant, after, request.limit + 1)

    async def read_rows(count: int) -> list[tuple[SessionRow, str | None]]:
        nonlocal after
        if user is None:
            return await of_all_users.read(count)
        rows = await queries.named_sessions(tenant, user, limit=count, after=after)
        if rows:
            after = PageEnd(rows[-1]["created"], rows[-1]["id"])
        return [(row, user) for row in rows]

    async def summarize(row: SessionRow, owner: str | None) -> Candidate[SessionSummary]:
        if owner is None:
            return row["created"], row["id"], measure_row(row), None
        last = await queries.events(tenant, row["id"], EventFilter(last=1))
        # The last event was read too, so its size counts towards the request's work.
        size = measure_row({"session": row, "events": last.items})
        return row["created"], row["id"], size, SessionSummary.from_row(row, owner, last)

    async def read(count: int) -> list[Candidate[SessionSummary]] | None:
        candidates: list[Candidate[SessionSummary]] = []
        async for sessions in in_slices(await read_rows(min(count, ROWS_AT_ONCE))):
            candidates += await gather(summarize(row, owner) for row, owner in sessions)
        return candidates or None

    items: list[SessionSummary] = []
    cursor = await visit_matches(Search(read, where, vars), items.append, request.limit)
    return SessionPage(items=items, next=cursor)


async def _is_event_cursor(queries: StoreQueries, tenant: str, user: str | None, cursor: PageEnd) -> bool:
    """Return whether a cursor has an event's time instead of its session's. Both kinds have the same format."""
    session = await queries.find_session(tenant, cursor.id)
    if session is None or session["created"] == cursor.created:
        return False
    if user is None:
        return True
    # An error must not reveal that another user's session exists.
    own = await queries.named_sessions(tenant, user, limit=1)
    return any(row["space"] == session["space"] for row in own)


def _explain_unfinished_last(request: EventQuery) -> ServiceError:
    if request.where is None and request.agent is None and request.writer is None:
        return too_large_error("ask for fewer with `last`, or page through them with `limit` and `after`")
    detail = (
        "finding the `last` matches takes more work than one request may do; page through them with order=newest,"
        " `limit` and `after`"
    )
    return ServiceError(Reason.TOO_LARGE, detail)

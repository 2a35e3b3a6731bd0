"""Describe a session, and select a range of its events to display, which we call a *window*.

The changes to those events are then read from the change feed.
"""

from __future__ import annotations

from pydantic import Field

from mnemolog.domain.ports.storage import NO_END
from mnemolog.domain.references import find_session_user
from mnemolog.domain.values.schema import EndInstant
from mnemolog.domain.values.times import make_period, to_text
from mnemolog.projections.queries import StoreQueries
from mnemolog.service.models import RequestModel, ResultModel, Timestamp


class WindowQuery(RequestModel):
    """Selects a session, and the event that the displayed range is centred on. The default is the last event."""

    id: str
    event: int | None = Field(default=None, ge=0, lt=NO_END, description="the sequence id to place the window around")
    until: EndInstant | None = Field(default=None, description="without `event`, use the last event stored by then")
    limit: int = Field(default=100, ge=1, le=1_000, description="the number of events up to that one, and after it")


class SessionWindow(ResultModel):
    """A session's current state, and the range of its events to display.

    `name` is null if the session was created through an SDK.
    """

    user: str
    name: str | None
    description: str | None
    space: str
    created: Timestamp
    last_stored: Timestamp | None = Field(description="when the session's last event was stored")
    events: int = Field(description="the number of events in the whole session, without the withdrawn ones")
    withdrawn: int
    first: int | None = Field(description="the window's first sequence id; null if no earlier event is stored")
    last: int | None = Field(description="the window's last sequence id; null if no later event is stored")


async def find_window(queries: StoreQueries, tenant: str, query: WindowQuery) -> SessionWindow | None:
    """Return a session's details and a range of its events, or None if it is unknown or it or its space is deleted."""
    session = await queries.find_session(tenant, query.id)
    space = session and await queries.space(tenant, None, session["space"])
    if not session or not space:
        return None

    events = queries.open_session_events(tenant, session["id"])
    anchor = last = await events.find_last()
    if query.event is not None:
        anchor = query.event
    elif query.until is not None:
        anchor = await events.find_last_at(make_period(None, query.until).stop - 1)
    window = await events.find_window(anchor, query.limit)

    listed, withdrawn = await events.count()
    last_stored = await events.read_time(last)
    return SessionWindow(
        user=find_session_user(session["participants"][0], space["user"]),
        name=session["deduplication_key"] if session.get("named") else None,
        description=session["description"],
        space=space["id"],
        created=to_text(session["created"]),
        last_stored=None if last_stored is None else to_text(last_stored),
        events=listed,
        withdrawn=withdrawn,
        **window._asdict(),
    )

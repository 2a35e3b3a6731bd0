"""Requests and result types for the change feed, shared by both clients."""

from __future__ import annotations

import logging
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Generator, Iterable, Iterator
from dataclasses import dataclass, field
from datetime import datetime
from typing import Any, NamedTuple

import msgspec

from mnemolog.client.decoding import Shaped
from mnemolog.client.errors import Invalid
from mnemolog.client.models import Json
from mnemolog.client.requests import PAGE, ClientRequest, make_request
from mnemolog.client.sessions import Event
from mnemolog.domain.values.errors import MemoryClosed, Unavailable
from mnemolog.domain.values.streams import kind_of, own_id

_log = logging.getLogger("mnemolog")
_POLL_SECONDS = 0.25
"""The pause between requests once a follower has caught up."""
_RECONNECT_SECONDS = 2.0


@dataclass(frozen=True, slots=True)
class Change:
    """A change to one item, as returned by `Memory.changes`.

    - `cursor` marks the position after this change. Save it together with your copy, and pass it as `after`.
    - `what` names the change, such as `event-appended`, `memory-updated`, `session-deleted` or `erased`.
    - `kind` and `id` identify the item, such as a `memory`, `message`, `session` or `space`. For an `event`, `id` is
      its `session_id`, and `sequence` is its number.
    - `removed` means that you must delete the item and its contents. A session contains its events, and a space
      contains the sessions whose `fields["space"]` is its id.
    - `event` is the event as queries would return it now, so it may already include later changes. It is None if the
      event has been withdrawn or removed, or if its session was created through DataRobot's SDK.
    - `fields` has the values that this change has set. The text of a memory or message is `fields["content"]`.
      An undo sets an event's `fields["withdrawn"]` to true, and reversing that undo sets it to false.
    - `writer` made the change at `time`. `user` and `agent` own the item, and are None for removed items.
    """

    # The cursor is excluded from equality, because reading the same change twice can give different cursors.
    cursor: str = field(compare=False)
    what: str
    kind: str
    id: str
    sequence: int | None
    removed: bool
    event: Event | None
    fields: Json = field(hash=False)
    time: datetime
    writer: str | None
    user: str | None
    agent: str | None


class _ChangePage(NamedTuple):
    changes: Iterator[Change]
    """The changes are decoded one by one, because a whole page of objects would keep the garbage collector busy."""
    cursor: str
    has_more: bool


class Follower:
    """Keeps a reader's position in the feed, and decides when to send the next request."""

    def __init__(self, after: object, what: str | Iterable[str] | None, *, follow: bool, **filters: Any) -> None:
        """Raises Invalid."""
        if not isinstance(after, str):
            message = f'after: must be "start", "now" or the `cursor` of a change, not {type(after).__name__}'
            raise Invalid(message)
        self.cursor = after
        """The position after everything that the reader has received."""
        self._filters = {"what": _format_kinds(what), **filters}
        self._follows = follow
        self._has_connected = self._has_warned = False
        self.pause: float | None = 0.0
        """The number of seconds to wait before the next request, or None if there is nothing more to read."""

    def make_request(self) -> ClientRequest[_ChangePage]:
        """Return the request for the next page."""
        return make_request("audit.changes", _READ_PAGE, **self._filters, after=self.cursor, limit=PAGE, shape="copy")

    def advance(self, page: _ChangePage) -> Iterator[Change]:
        """Yield a page's changes, advancing the cursor with each one.

        At the end, the cursor also moves past any changes that the filters skipped.
        """
        self._has_connected, self._has_warned = True, False
        self.pause = 0.0 if page.has_more else _POLL_SECONDS if self._follows else None
        for change in page.changes:
            self.cursor = change.cursor
            yield change
        self.cursor = page.cursor

    def outlasts(self, error: Unavailable) -> bool:
        """Return whether to keep waiting during an outage.

        If the first request fails, the error is raised as usual, because the URL may be wrong.
        """
        if not (self._follows and self._has_connected) or isinstance(error, MemoryClosed):
            return False
        if not self._has_warned:
            _log.warning("the change feed is interrupted, and will continue when the service is back: %s", error)
        self._has_warned = True
        self.pause = _RECONNECT_SECONDS
        return True


class Changes(Iterator[Change]):
    """The iterator that `Memory.changes` returns."""

    def __init__(
        self, follower: Follower, changes: Generator[Change, None, None], send: Callable[[ClientRequest[Any]], Any]
    ) -> None:
        self._follower = follower
        self._changes = changes
        self._send = send

    @property
    def cursor(self) -> str:
        """The position after the changes that were yielded so far. Save it, and pass it as `after` in the next run.

        It also moves past the changes that the filters have skipped, and is a real position even after `after="now"`.
        """
        if self._follower.cursor == "now":
            self._follower.cursor = self._send(self._follower.make_request()).cursor
        return self._follower.cursor

    def __next__(self) -> Change:
        return next(self._changes)

    def close(self) -> None:
        """End the iteration."""
        self._changes.close()


class AsyncChanges(AsyncIterator[Change]):
    """The iterator that `AsyncMemory.changes` returns."""

    def __init__(self, follower: Follower, changes: AsyncGenerator[Change, None], _send: object) -> None:
        self._follower = follower
        self._changes = changes

    @property
    def cursor(self) -> str:
        """Works like `Changes.cursor`. After `after="now"`, it raises Invalid until the iteration has begun."""
        if self._follower.cursor == "now":
            message = 'cursor: the position of "now" is not known until you iterate over the changes'
            raise Invalid(message)
        return self._follower.cursor

    def __anext__(self) -> Awaitable[Change]:
        return anext(self._changes)

    async def aclose(self) -> None:
        """End the iteration."""
        await self._changes.aclose()


def _format_kinds(what: object) -> str | None:
    if what is None:
        return None
    kinds = list(what) if isinstance(what, Iterable) and not isinstance(what, str) else [what]
    if not kinds or not all(kind and isinstance(kind, str) for kind in kinds):
        message = 'what: must be a kind of change or a list of them, such as ["event-appended", "event-updated"]'
        raise Invalid(message)
    return ",".join(map(str, kinds))


class _Entry(msgspec.Struct, gc=False):
    """The fields of a change feed entry that are needed to build a `Change`."""

    cursor: str
    stream: str
    subject: str
    what: str
    time: datetime
    actor: str | None
    user: str | None = msgspec.field(name="invokerID")
    agent: str | None = msgspec.field(name="agentID")
    event: Event | None = None
    fields: Json = {}


class _Response(msgspec.Struct):
    entries: list[msgspec.Raw]
    latest: str
    more: bool = False


def _read_page(body: _Response) -> _ChangePage:
    return _ChangePage(map(_read_change, map(_decode_entry, body.entries)), body.latest, body.more)


_decode_entry = msgspec.json.Decoder(_Entry).decode
_READ_PAGE = Shaped(_Response, _read_page)


def _read_change(entry: _Entry) -> Change:
    what = entry.what
    # The subject is `event/7`, `message/ID`, or just the id of the stream.
    kind, _, identifier = entry.subject.rpartition("/")
    is_event = kind == "event"
    return Change(
        cursor=entry.cursor,
        what=what,
        kind=kind or kind_of(entry.stream),
        id=own_id(entry.stream) if is_event else identifier,
        sequence=int(identifier) if is_event else None,
        removed=what == "erased" or what.endswith("-deleted"),
        event=entry.event,
        fields=entry.fields,
        time=entry.time,
        writer=entry.actor,
        user=entry.user,
        agent=entry.agent,
    )

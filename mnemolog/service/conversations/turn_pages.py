"""Page through a conversation in turn order.

1. A reply is listed under its question, even if it was stored after later turns, as regenerated answers are.
   Concatenated pages therefore never show an answer under the wrong question.
2. There is no index from a question to its replies, so each page looks ahead for them. A reply stored more than
   `MOST_DISTANCE` messages after its question is therefore listed where it was stored.
3. A reply's cursor contains both its question's place and its own, so it still works if either is erased.

A *place* is a message's timestamp and id, which determine its storage order. Messages stored as Q1, Q2, A2, A1 are
listed as Q1, A1, Q2, A2, because A1's position is (place of Q1, place of A1).
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable
from dataclasses import replace
from typing import NamedTuple

from mnemolog.domain.ports.queries import Filter, MessageRow, PageEnd
from mnemolog.projections.queries import StoreQueries
from mnemolog.service.paging import ROWS_AT_ONCE, exceeds_page, measure_row, parse_cursor

MOST_DISTANCE = 500
_SEPARATOR = "_"
_AFTER_ALL_IDS = "g"  # sorts after every hexadecimal id, as "" sorts before them


class _Position(NamedTuple):
    """A message's position in the listing. `anchor` is the place of its question, or its own place if it has none."""

    anchor: PageEnd
    place: PageEnd

    def format(self) -> str:
        """Return the cursor that continues after this position: `<anchor>_<place>`, or just one if they are equal."""
        places = [self.place] if self.anchor == self.place else [self.anchor, self.place]
        return _SEPARATOR.join(f"{place.created}.{place.id}" for place in places)


class _Question(NamedTuple):
    place: PageEnd
    number: int


class TurnPager:
    """Reads one page of the messages that pass `keep`."""

    def __init__(self, queries: StoreQueries, tenant: str, chat: Filter, keep: Callable[[MessageRow], bool]) -> None:
        self._queries = queries
        self._tenant = tenant
        self._chat = chat
        self._keep = keep
        self._questions: dict[str, _Question | None] = {}
        """The questions looked up so far, by id, with None for those that don't exist."""

    async def read(self, limit: int, cursor: str | None, *, newest_first: bool) -> tuple[list[MessageRow], str | None]:
        """Return a page in the requested order, and the next cursor if there are more. Raises ServiceError.

        A page ends early once it would exceed `PAGE_BYTES`.
        """
        after = _parse_position(cursor)
        find = self._find_older if newest_first else self._find_newer
        found = await find(after, limit)

        positions = sorted(found, reverse=newest_first)
        page: list[MessageRow] = []
        size = 0
        for position in positions:
            size += measure_row(found[position])
            if exceeds_page(len(page) + 1, size, limit):
                return page, positions[len(page) - 1].format()
            page.append(found[position])
        return page, None

    async def _find_newer(self, after: _Position | None, limit: int) -> dict[_Position, MessageRow]:
        found: dict[_Position, MessageRow] = {}
        size = 0
        # Set to the message that fills the page. After that, we only collect replies to earlier questions.
        last: MessageRow | None = None

        start = PageEnd(after.anchor.created, "") if after else None
        async for row in self._iterate(start, newest_first=False):
            if last and row["number"] > last["number"] + MOST_DISTANCE:
                break
            position = await self._locate(row)
            is_on_earlier_page = after is not None and position <= after
            is_on_later_page = last is not None and position.anchor > _get_place(last)
            if is_on_earlier_page or is_on_later_page or not self._keep(row):
                continue

            found[position] = row
            size += measure_row(row)
            if last is None and exceeds_page(len(found), size, limit):
                last = row
        return found

    async def _find_older(self, before: _Position | None, limit: int) -> dict[_Position, MessageRow]:
        found = await self._find_late_replies(before) if before else {}
        waiting = [*found]  # Replies whose question has not been reached yet, which do not count towards the page size.
        count = size = 0

        start = PageEnd(before.anchor.created, _AFTER_ALL_IDS) if before else None
        async for row in self._iterate(start, newest_first=True):
            position = await self._locate(row)
            if self._keep(row) and (before is None or position < before) and position not in found:
                found[position] = row
                waiting.append(position)

            reached = [position for position in waiting if position.anchor >= _get_place(row)]
            waiting = [position for position in waiting if position.anchor < _get_place(row)]
            count += len(reached)
            size += sum(measure_row(found[position]) for position in reached)
            if exceeds_page(count, size, limit):
                break
        return found

    async def _find_late_replies(self, before: _Position) -> dict[_Position, MessageRow]:
        """Return the replies that are listed before a position, but were stored after its anchor."""
        found = {}
        first_number = None
        async for row in self._iterate(before.anchor, newest_first=False):
            first_number = row["number"] if first_number is None else first_number
            if row["number"] > first_number + MOST_DISTANCE:
                break
            if self._keep(row) and (position := await self._locate(row)) < before:
                found[position] = row
        return found

    async def _iterate(self, after: PageEnd | None, *, newest_first: bool) -> AsyncIterator[MessageRow]:
        """Yield messages in storage order, recording each batch's questions to avoid looking them up."""
        chat = replace(self._chat, newest_first=newest_first)
        while True:
            rows = await self._queries.messages(self._tenant, chat, 0, ROWS_AT_ONCE, after)
            for row in rows:
                if row["role"] == "USER":
                    self._questions[row["id"]] = _Question(_get_place(row), row["number"])

            for row in rows:
                yield row
            if len(rows) < ROWS_AT_ONCE:
                return
            after = _get_place(rows[-1])

    async def _locate(self, row: MessageRow) -> _Position:
        """Return a message's position. A reply is listed under its question unless they were stored too far apart."""
        place = _get_place(row)
        if row["role"] != "USER" and "question" in row:
            question = await self._find_question(row["question"])
            if question and 0 < row["number"] - question.number <= MOST_DISTANCE:
                return _Position(anchor=question.place, place=place)
        return _Position(anchor=place, place=place)

    async def _find_question(self, identifier: str) -> _Question | None:
        if identifier not in self._questions:
            row = await self._queries.message(self._tenant, identifier)
            # Check that the question belongs to this conversation, since publishers can supply any id.
            is_own = row and row["role"] == "USER" and Filter(row["agent"], row["invoker"], row["group"]) == self._chat
            self._questions[identifier] = _Question(_get_place(row), row["number"]) if row and is_own else None
        return self._questions[identifier]


def _parse_position(cursor: str | None) -> _Position | None:
    if cursor is None:
        return None

    anchor, separator, place = cursor.partition(_SEPARATOR)
    anchor_end = parse_cursor(anchor)
    place_end = parse_cursor(place if separator else anchor)
    return _Position(anchor_end, place_end) if anchor_end and place_end else None


def _get_place(row: MessageRow) -> PageEnd:
    return PageEnd(row["created"], row["id"])

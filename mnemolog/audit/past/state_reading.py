"""Load the full content of a past state's rows while the response is being sent (see `rereading.py`).

A repeated system message stores its text only with the first occurrence, so that text is filled in here too.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, Iterable, Iterator, Mapping, Sequence
from contextlib import AsyncExitStack, aclosing
from dataclasses import replace
from functools import cached_property
from types import TracebackType
from typing import Self

from mnemolog.audit.past import rereading
from mnemolog.audit.past.being_erased import Attribution
from mnemolog.audit.past.rereading import Location, OpenFacts, Rereader
from mnemolog.audit.past.rows import PastRow, RowFold
from mnemolog.audit.past.state_at import LostEntry, PastState
from mnemolog.audit.verification.stores import Project
from mnemolog.domain.codec import decode_fact
from mnemolog.domain.erasure.ranges import Erased
from mnemolog.domain.values.fact import Fact
from mnemolog.domain.values.records import FactRecord

_FILLED_CHARACTERS = 1 << 20
"""The number of characters of system message text after which a batch ends.

Without this limit, many small rows that repeat one long system message could make a batch huge.
"""
_TextName = tuple[str, str, str, str]
"""Identifies a system message by agent, user, conversation and id.

The id alone is not enough, because an import can give two users messages with the same id.
"""


class StateReading:
    """A context manager that reads whole rows. A row that was erased in the meantime is added to `state.lost`."""

    def __init__(self, open_log: OpenFacts, project: Project, state: PastState) -> None:
        self.state = state
        self._open_log = open_log
        self._project = project
        self._stack = AsyncExitStack()
        self._rereader: Rereader | None = None
        self._erased_since: dict[str, LostEntry] = {}  # by the key of the row

    async def __aenter__(self) -> Self:
        """Open the log, unless the state is so small that all of its rows are whole."""
        state = self.state
        if not all(row.is_whole for row in state.rows):
            log = await self._stack.enter_async_context(self._open_log())
            self._rereader = Rereader(log, state.hiding, state.streams, self._add_erasure)
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self._stack.__aexit__(kind, error, trace)

    async def read(self, rows: Iterable[PastRow]) -> AsyncGenerator[list[PastRow], None]:
        """Yield these rows with all of their fields, in batches and in the given order. Raises Unavailable."""
        async with aclosing(self._read_whole(rows)) as batches:
            async for batch in batches:
                texts = await self._read_repeated_texts(batch)
                for filled in _fill_in(batch, texts) if texts else [batch]:
                    yield filled

    @cached_property
    def _text_holders(self) -> dict[_TextName, PastRow]:
        return {_name_text(row, identifier): row for row in self.state.rows for identifier in row.system_ids}

    async def _read_repeated_texts(self, rows: Sequence[PastRow]) -> dict[_TextName, str]:
        """Return the texts of the system messages that these rows repeat, unless the first occurrence was erased."""
        names = {name for row in rows for name in _list_repeats(row)}
        holders = {row.key: row for name in names if (row := self._text_holders.get(name))}
        return {
            _name_text(row, entry["id"]): entry["text"]
            async for batch in self._read_whole(holders.values())
            for row in batch
            for entry in row.fields["system"]
            if entry.keys() >= {"id", "text"}
        }

    async def _read_whole(self, rows: Iterable[PastRow]) -> AsyncGenerator[list[PastRow], None]:
        if self._rereader is None:
            yield list(rows)
            return
        for batch, locations in rereading.split_batches(rows, PastRow.list_locations):
            records = await self._rereader.read(locations)
            yield await asyncio.to_thread(self._complete_rows, batch, records)

    def _complete_rows(self, rows: Sequence[PastRow], records: Mapping[Location, FactRecord]) -> list[PastRow]:
        fold = RowFold(self._project)
        for location, record in records.items():
            fold.take(decode_fact(record, linked=False), location)

        whole_rows = []
        for row in rows:
            if lost := self._erased_since.get(row.key) or self.state.find_hidden(row):
                self.state.lost.append(lost)
            elif all(location in records for location in row.list_locations()):
                whole_rows.append(fold.rows[row.key])
            else:
                raise rereading.make_missing_fact_error()
        return whole_rows

    def _add_erasure(self, fact: Fact) -> None:
        attribution = Attribution(fact.time, fact.actor, fact.command)
        for took in fact.payload.took if isinstance(fact.payload, Erased) else ():
            lost = LostEntry(fact.stream, took.subject, (), attribution, sure=True)
            self._erased_since[_name_row(fact, took.subject)] = lost


def _name_text(row: PastRow, identifier: str) -> _TextName:
    return row.fields["agent"], row.fields["invoker"], row.fields["group"], identifier


def _list_repeats(row: PastRow) -> list[_TextName]:
    return [_name_text(row, entry.get("id", "")) for entry in row.fields.get("system", ()) if "text" not in entry]


def _fill_in(rows: Sequence[PastRow], texts: Mapping[_TextName, str]) -> Iterator[list[PastRow]]:
    """Yield the rows in batches, filling in the text of system messages that were stored only as an id."""
    batch: list[PastRow] = []
    characters = 0
    for row in rows:
        found = {name[-1]: {"text": texts[name]} for name in _list_repeats(row) if name in texts}
        system = [found.get(entry.get("id"), {}) | entry for entry in row.fields.get("system", ())]
        batch.append(replace(row, fields={**row.fields, "system": system}) if found else row)
        characters += sum(len(entry.get("text", "")) for entry in system)
        if characters >= _FILLED_CHARACTERS:
            yield batch
            batch, characters = [], 0
    if batch:
        yield batch


def _name_row(erasure: Fact, subject: str) -> str:
    if subject.startswith("message/"):
        return f"{erasure.tenant}/{subject}"
    return f"{erasure.stream}/{subject}" if subject.startswith("event/") else erasure.stream

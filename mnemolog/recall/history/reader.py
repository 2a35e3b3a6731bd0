"""Read a search's hits from the view, so that recently erased or withdrawn messages are never shown.

A *place* is a message's index in the table. A message is *withdrawn* by an undo, and is *pending* until a later
message, usually its reply, accepts it. A *step* is a tool call or result.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import cast

from mnemolog.domain.chat.speech import extract_speech, needs_reply
from mnemolog.domain.chat.transcript import get_pending_batch
from mnemolog.domain.ports.queries import MessageRow
from mnemolog.domain.ports.storage import Row, Store
from mnemolog.domain.values.conditions import Condition
from mnemolog.projections.left_steps import find_left_steps
from mnemolog.projections.merging import gather
from mnemolog.projections.messages.table import MessageTable
from mnemolog.projections.pending import read_pending
from mnemolog.projections.scans import check_metadata
from mnemolog.projections.views import keys
from mnemolog.projections.views.erasures import read_visible
from mnemolog.projections.words.long_texts import process_rows
from mnemolog.recall.history.exchanges import is_continued
from mnemolog.recall.history.index import MessageIndex

Rows = dict[int, MessageRow | None]
"""Messages by position, with None for those that must not be shown."""


class HitReader:
    """Reads each row at most once per search. Create it inside `MessageIndex.open_table`."""

    def __init__(
        self, store: Store, partition: int, index: MessageIndex, table: MessageTable, where: Condition | None
    ) -> None:
        self._store = store
        self._partition = partition
        self._index = index
        self._withdrawals = index.withdrawals
        self._table = table
        self._ranked_count = len(table)
        """The index may grow during a search, but the search's masks only cover this many messages."""
        self._where = where
        self._rows: Rows = {}
        self._expected: Sequence[int] = ()
        self.places: dict[str, int] = {}

    def expect(self, places: Sequence[int]) -> None:
        """Include these messages in the next read, to save a round trip."""
        self._expected = places

    async def adopt(self, rows: Mapping[int, MessageRow]) -> None:
        """Use rows that the caller has already read, keyed by position."""
        self._rows.update(zip(rows, await self._prepare_hits(list(rows.values())), strict=True))

    async def read(self, places: Sequence[int]) -> Rows:
        """Read messages by position. Hidden messages map to None, as do any others found to be withdrawn."""
        unread = [place for place in dict.fromkeys([*places, *self._expected]) if place not in self._rows]
        new_rows = await self._read_new(unread) if unread else {}
        self._rows |= new_rows

        read_ahead = set(unread).difference(places)
        return {place: self._rows[place] for place in (*new_rows, *places) if place not in read_ahead}

    async def _read_new(self, places: Sequence[int]) -> Rows:
        table = self._table
        self.places.update((table.ids[place], place) for place in places)
        tenant = self._index.scope.tenant
        row_keys = [keys.message(tenant, table.ids[place]) for place in places]
        rows = await read_visible(self._store, self._partition, tenant, row_keys)
        withdrawn = await self._withdrawals.record_rows(filter(None, rows))
        rows = await self._hide_unspoken(rows)

        # If these rows belong to a large undo, report all of its messages as hidden without reading them.
        shown: Rows = dict.fromkeys(place for place in withdrawn if place < self._ranked_count)
        prepared = await self._prepare_hits(rows)
        for place, row, hit in zip(places, rows, prepared, strict=True):
            is_hidden = row and needs_reply(row) and not is_continued(table, place)
            shown[place] = None if is_hidden else hit
        return shown

    async def _prepare_hits(self, rows: Sequence[Row | None]) -> list[MessageRow | None]:
        checks = await check_metadata(self._where, rows)
        matching = [row if is_match else None for row, is_match in zip(rows, checks, strict=True)]
        return await process_rows(filter(None, matching), lambda: list(map(_prepare_hit, matching)))

    async def _hide_unspoken(self, rows: list[Row | None]) -> list[Row | None]:
        index = self._index
        doubtful = [row for row in rows if row and row["id"] not in index.accepted_ids and get_pending_batch(row)]
        pending_ids = set[str]().union(*await gather(read_pending([row], index.read_after) for row in doubtful))
        index.accepted_ids.update({row["id"] for row in doubtful} - pending_ids)

        hidden_ids = pending_ids | await find_left_steps(filter(None, rows), index.read_question)
        return [None if row and row["id"] in hidden_ids else row for row in rows]


def _prepare_hit(row: Row | None) -> MessageRow | None:
    if row is None or row.get("withdrawn"):
        return None
    return cast("MessageRow", {**row, "content": extract_speech(row)})

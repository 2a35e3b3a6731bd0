"""One batch of ops for the embedded store: what they touch is read at once, changed in memory, written at once.

A statement a row and op would cost more than all the rest of an append.

1. The rows and places that the ops name are loaded, those of new rows found to be none.
2. The ops act on them in their order.
3. What differs in the end is written: places that are left, rows, places that are taken; then the indexes' sizes.
4. Each row has a checksum of its key and fields, which an edit by hand does not know. A batch that changes such a row
   leaves it without one: it is still not what the log says.
"""

from __future__ import annotations

import sqlite3
import zlib
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from hashlib import blake2b
from typing import Any

from mnemolog.domain.integrity import canonical_json
from mnemolog.domain.values.view_ops import Append, Drop, Move, Op, Put, Rank, Rescore, RowOp, Unrank

_AT_ONCE = (1, 8, 64, 512)
"""How many values a statement asks for: few forms of it, so that they stay prepared."""

_Place = tuple[int, int]
"""An index's id and a score."""


@dataclass(slots=True)
class _TouchedRow:
    """A row: as it stands in the table (`number` None if it does not), and as it will."""

    number: int | None = None
    text: str | None = None
    fields: dict[str, Any] | None = None
    alive: bool = False
    altered: bool = False
    stood: dict[str, _Place] = field(default_factory=dict)
    places: dict[str, _Place] = field(default_factory=dict)


def select_in(
    database: sqlite3.Connection, sql: str, values: Iterable[object], *others: object
) -> Iterator[tuple[Any, ...]]:
    """Yield what a statement that ends in `IN` finds for values, asked for in lots of few sizes, after `others`."""
    left = list(values)
    while left:
        size = next((size for size in _AT_ONCE if size >= len(left)), _AT_ONCE[-1])
        some = left[:size]
        left = left[size:]
        some += [None] * (size - len(some))
        yield from database.execute(f"{sql} ({', '.join('?' * size)})", [*others, *some])


class AlteredRow(Exception):
    """A row is not as a batch has written it; the text is its key."""


def checksum(key: str, text: str) -> int:
    """Return the checksum of a row: against edits and decay, not against those who compute it anew."""
    return zlib.crc32(f"{key} {text}".encode())


def parse_checked_row(key: str, text: str, said: int | None) -> dict[str, Any]:
    """Return a row's fields. Raises AlteredRow unless its checksum is right."""
    if said != checksum(key, text):
        raise AlteredRow(key)
    fields: dict[str, Any] = canonical_json.reread(text)
    return fields


def list_number(name: str) -> int:
    """Return what stands for a list of offsets. If two lists shared a number, their readers would only read more."""
    return int.from_bytes(blake2b(name.encode(), digest_size=8).digest(), signed=True)


class Batch:
    """Applies ops within the caller's transaction."""

    def __init__(self, database: sqlite3.Connection) -> None:
        """Take the connection that writes."""
        self._db = database
        self._rows: dict[str, _TouchedRow] = {}
        self._indexes: dict[str, int] = {}
        self._made: list[int] = []
        self.written: dict[str, str] = {}
        """The rows that were written, by their keys, as text."""

    def write(self, ops: Sequence[Op]) -> None:
        """Apply ops, in order."""
        changes = [op for op in ops if not isinstance(op, Append)]
        self._load(changes)
        for change in changes:
            self._change(self._rows[change.key], change)
        self._store()
        lists = [(list_number(op.key), op.offsets) for op in ops if isinstance(op, Append)]
        entries = [(number, offset) for number, offsets in lists for offset in offsets]
        self._execute_many("INSERT OR IGNORE INTO view_offsets VALUES (?, ?)", entries)

    # ---- 1. what there is --------------------------------------------------------------------------------------------

    def _load(self, ops: Sequence[RowOp]) -> None:
        self._rows = {op.key: _TouchedRow() for op in ops}
        by_number: dict[int, _TouchedRow] = {}
        sql = "SELECT key, id, fields, checksum FROM view_rows WHERE key IN"
        for key, number, text, said in select_in(self._db, sql, self._rows):
            row = by_number[number] = self._rows[key]
            row.number, row.text, row.alive, row.altered = number, text, True, said != checksum(key, text)
        sql = 'SELECT "row", family, "index", score FROM view_places WHERE "row" IN'
        for number, family, index, score in select_in(self._db, sql, by_number):
            by_number[number].stood[family] = (index, score)
        for row in by_number.values():
            row.places = dict(row.stood)
        self._open_indexes({op.into for op in ops if isinstance(op, Rank)})

    def _open_indexes(self, names: set[str]) -> None:
        """Look up the ids of indexes, and create those that are missing."""
        self._indexes.update(select_in(self._db, "SELECT name, id FROM view_indexes WHERE name IN", names))
        for name in names - self._indexes.keys():
            made = self._db.execute("INSERT INTO view_indexes (name, size) VALUES (?, 0)", (name,)).lastrowid or 0
            self._indexes[name] = made
            self._made.append(made)

    # ---- 2. what becomes of it ---------------------------------------------------------------------------------------

    def _change(self, row: _TouchedRow, op: RowOp) -> None:
        match op:
            case Put(_, fields):
                row.fields = _get_fields(row) | dict(fields)
                row.alive = True
            case Rank(_, family, index, score):
                row.fields = row.fields if row.alive else {}
                row.alive = True
                row.places[family] = (self._indexes[index], score)
            case Rescore(_, family, score):
                if family in row.places:
                    row.places[family] = (row.places[family][0], score)
            case Move():
                ids = [place[0] for place in row.places.values()]
                found = select_in(self._db, "SELECT id, name FROM view_indexes WHERE id IN", ids)
                into = {number: op.rename(name) for number, name in found}
                self._open_indexes(set(into.values()))
                row.places = {one: (self._indexes[into[number]], at) for one, (number, at) in row.places.items()}
            case Unrank(_, family):
                row.places.pop(family, None)
            case Drop():
                row.alive, row.fields, row.text, row.places, row.altered = False, None, None, {}, False

    # ---- 3. what is written ------------------------------------------------------------------------------------------

    def _find_next_number(self) -> int:
        """Return the number that the next new row gets, if there is one."""
        if all(row.number is not None for row in self._rows.values()):
            return 0
        (number,) = self._db.execute("SELECT coalesce(max(id), 0) + 1 FROM view_rows").fetchone()
        return int(number)

    def _execute_many(self, sql: str, rows: list[Any]) -> None:
        if rows:
            self._db.executemany(sql, rows)

    def _store(self) -> None:
        grown: dict[int, int] = dict.fromkeys(self._made, 0)
        left = []
        bare = []
        gone = []
        changed = []
        fresh = []
        taken = []
        vacated = []
        following = self._find_next_number()
        for key, row in self._rows.items():
            if row.number is None and row.alive:
                row.number, following = following, following + 1
                text = self.written[key] = canonical_json.text(row.fields)
                fresh.append((row.number, key, text, checksum(key, text)))
            elif not row.alive:
                gone.append((row.number,))
            elif row.fields is not None:
                text = canonical_json.text(row.fields)
                if not row.altered:
                    self.written[key] = text
                changed.append((text, None if row.altered else checksum(key, text), row.number))
            if row.places == row.stood:
                continue
            if not row.places:
                bare.append((row.number,))
            for family, (index, score) in row.stood.items():
                if row.places.get(family) != (index, score):
                    if row.places:
                        left.append((row.number, family))
                    vacated.append((index, score, score))
                    grown[index] = grown.get(index, 0) - 1
            for family, (index, score) in row.places.items():
                if row.stood.get(family) != (index, score):
                    taken.append((index, score, row.number, family))
                    grown[index] = grown.get(index, 0) + 1
        self._execute_many('DELETE FROM view_places WHERE "row" = ? AND family = ?', left)
        self._execute_many('DELETE FROM view_places WHERE "row" = ?', bare)
        self._execute_many('DELETE FROM view_attachments WHERE "row" = ?', gone)
        self._execute_many(
            'DELETE FROM view_blocks WHERE "index" = ? AND first_score <= ? AND last_score >= ?', vacated
        )
        self._execute_many("DELETE FROM view_rows WHERE id = ?", gone)
        self._execute_many("UPDATE view_rows SET fields = ?, checksum = ? WHERE id = ?", changed)
        self._execute_many("INSERT INTO view_rows (id, key, fields, checksum) VALUES (?, ?, ?, ?)", fresh)
        self._execute_many("INSERT INTO view_places VALUES (?, ?, ?, ?)", taken)
        self._execute_many(
            "UPDATE view_indexes SET size = size + ? WHERE id = ?", [(by, index) for index, by in grown.items() if by]
        )
        # A name holds what callers wrote (agents, groups), so it goes with the last row that it ranks.
        shrunk = [(index,) for index, by in grown.items() if by <= 0]
        self._execute_many("DELETE FROM view_indexes WHERE id = ? AND size = 0", shrunk)


def _get_fields(row: _TouchedRow) -> dict[str, Any]:
    """Return a row's fields as they are by now."""
    if row.fields is None:
        try:
            row.fields = canonical_json.reread(row.text) if row.text is not None else {}
        except ValueError:
            if not row.altered:
                raise
            row.fields = {}
    return row.fields

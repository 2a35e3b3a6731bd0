"""Read the raw rows and indexes of a SQLite store, for an audit.

A *place* is a row's entry in an index. A row has at most one in each *family* of indexes. The store has only one
partition, so that argument is ignored.
"""

from __future__ import annotations

import sqlite3
from collections.abc import AsyncIterator, Iterable, Iterator, Sequence
from typing import Any

from mnemolog.domain.ports.audit import StoredIndex, StoredRow, digest_members
from mnemolog.domain.ports.storage import Checkpoint
from mnemolog.domain.values.given_packing import unpack_row
from mnemolog.domain.values.records import Position
from mnemolog.domain.values.view_ops import Append
from mnemolog.projections.stores.sqlite_batch import list_number

_CACHE_KIB = 32 << 10
"""The page cache is larger than usual, because each row is looked up once for each of its indexes."""
_ROWS = "SELECT id, key, fields FROM view_rows"
_PLACES = (
    'SELECT r.id, p.family, i.name, p.score FROM view_rows r JOIN view_places p ON p."row" = r.id'
    ' LEFT JOIN view_indexes i ON i.id = p."index"'
)
_MEMBERS = """
SELECT p.score, coalesce(r.key, '') FROM view_places p LEFT JOIN view_rows r ON r.id = p."row" WHERE p."index" = ?
"""
"""These queries use outer joins, so that the audit can see entries whose row or index is missing."""


class SqliteDump:
    """Reads the tables of `SqliteStore` on its own connection."""

    def __init__(self, connection: sqlite3.Connection) -> None:
        """`connection` must not be used for anything else."""
        self._db = connection
        connection.execute(f"PRAGMA cache_size=-{_CACHE_KIB}")

    async def checkpoint(self, partition: int) -> Checkpoint | None:
        """Return the checkpoint of the views, or None."""
        del partition
        row = self._db.execute("SELECT value FROM view_meta WHERE name = 'checkpoint'").fetchone()
        if row is None:
            return None
        offset, position = row[0].split(" ")
        return Checkpoint(int(offset), Position.parse(position))

    async def rows(self, partition: int, only: Sequence[str] | None = None) -> AsyncIterator[StoredRow]:
        """Yield all rows, or those with the keys in `only`, with their places."""
        del partition
        if only is not None:
            for identifier, key, fields in _select_each(self._db, f"{_ROWS} WHERE key = ?", only):
                places = self._db.execute(f"{_PLACES} WHERE r.id = ?", (identifier,))
                yield StoredRow(key, unpack_row(fields), _read_places(places))
            return

        # Read all places with one statement. Both queries see the same state, because a connection keeps its snapshot
        # until all of its statements finish.
        rows = self._db.execute(f"{_ROWS} ORDER BY id")
        places = self._db.execute(f"{_PLACES} ORDER BY r.id")
        next_place = next(places, None)
        for identifier, key, fields in rows:
            row_places = []
            while next_place is not None and next_place[0] == identifier:
                row_places.append(next_place)
                next_place = next(places, None)
            yield StoredRow(key, unpack_row(fields), _read_places(row_places))

    async def indexes(self, partition: int, only: Sequence[str] | None = None) -> AsyncIterator[StoredIndex]:
        """Yield indexes with their members."""
        del partition
        index_rows: Iterable[tuple[int, str, int]] = self._db.execute("SELECT id, name, size FROM view_indexes")
        if only is not None:
            index_rows = _select_each(self._db, "SELECT id, name, size FROM view_indexes WHERE name = ?", only)
        for identifier, name, size in index_rows:
            members = self._db.execute(_MEMBERS, (identifier,))
            yield StoredIndex(name, digest_members(members), size)

    async def find_unlisted(self, partition: int, expected: Sequence[Append]) -> Sequence[str]:
        """Return the names of the offset lists that are missing any of their expected offsets."""
        del partition
        sql = 'SELECT "offset" FROM view_offsets WHERE list = ? AND "offset" BETWEEN ? AND ?'
        return [
            name
            for name, offsets in expected
            if set(offsets)
            - {offset for (offset,) in self._db.execute(sql, (list_number(name), offsets[0], offsets[-1]))}
        ]


def _read_places(place_rows: Iterable[tuple[int, str, str | None, int]]) -> dict[str, tuple[str, int]]:
    return {family: (index or "", score) for _, family, index, score in place_rows}


def _select_each(database: sqlite3.Connection, sql: str, values: Iterable[str]) -> Iterator[tuple[int, str, Any]]:
    for value in values:
        yield from database.execute(sql, (value,))

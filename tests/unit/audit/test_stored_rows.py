"""Stored rows are compared with rebuilt rows as text first, and field by field if the text differs."""

from __future__ import annotations

import asyncio
import json
import sqlite3
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing
from pathlib import Path

import pytest

from mnemolog.audit.log_reader import Differences
from mnemolog.domain.ports.audit import StoredRow
from mnemolog.projections.stores.sqlite_dump import SqliteDump
from tests.support.audit import scenes

pytestmark = pytest.mark.unit

Respell = Callable[[str], str | bytes]


@pytest.fixture
def path(tmp_path: Path) -> Path:
    """Provide a database with some history."""
    scenes.make(tmp_path / "mnemolog.db", 13, 60)
    return tmp_path / "mnemolog.db"


@pytest.fixture
def database(path: Path) -> Iterator[sqlite3.Connection]:
    with closing(sqlite3.connect(path, isolation_level=None)) as connection:
        yield connection


def respelt(database: sqlite3.Connection, respell: Respell) -> str:
    """Rewrite the JSON of a memory's fields, and return its key."""
    sql = "SELECT id, key, fields FROM view_rows WHERE instr(fields, '\"text_version\":0,') ORDER BY id"
    identifier, key, text = database.execute(sql).fetchone()
    database.execute("UPDATE view_rows SET fields = ? WHERE id = ?", (respell(text), identifier))
    return str(key)


@pytest.mark.parametrize(
    "respell",
    [
        lambda text: text.replace('"text_version":0,', '"text_version":0.0,'),
        lambda text: text.replace('"text_version":0,', '"text_version":false,'),
        lambda text: text.replace('"text_version":0,', '"text_version":"0",'),
        lambda text: text[:-1] + ',"text_version":1}',
    ],
    ids=["a float", "a truth", "a text", "said twice"],
)
def test_equal_values_of_different_json_types_are_reported(
    path: Path, database: sqlite3.Connection, respell: Respell
) -> None:
    """JSON distinguishes 0 from 0.0 and false, although Python treats them as equal. The last duplicate key wins."""
    key = respelt(database, respell)
    found = scenes.verify(path)[0].found
    assert (found.count, found.said) == (1, [f"row {key} differs from the log in text_version"])


@pytest.mark.parametrize(
    "respell",
    [
        lambda text: json.dumps(dict(reversed(json.loads(text).items()))),
        lambda text: json.dumps(json.loads(text), indent=1),
        lambda text: text.encode(),
    ],
    ids=["another order", "spaces", "bytes"],
)
def test_equal_json_that_is_serialized_differently_is_not_reported(
    path: Path, database: sqlite3.Connection, respell: Respell
) -> None:
    respelt(database, respell)
    assert scenes.verify(path)[0].found == Differences()


def test_a_full_dump_equals_the_rows_read_by_key(database: sqlite3.Connection) -> None:
    database.execute("INSERT INTO view_rows (key, fields) VALUES ('acme/memory/bare', '{}')")
    some = database.execute("SELECT id FROM view_rows ORDER BY id").fetchall()
    database.executemany("DELETE FROM view_places WHERE \"row\" = ? AND family = 'space'", some[::2])
    database.executemany("DELETE FROM view_rows WHERE id = ?", some[1:-1:4])  # Keep the bare row, which is last.
    dump = SqliteDump(database)

    async def read(only: Sequence[str] | None) -> list[StoredRow]:
        return [row async for row in dump.rows(0, only)]

    rows = asyncio.run(read(None))
    assert any(not row.places for row in rows)
    assert any(row.places for row in rows)
    assert rows == asyncio.run(read([row.key for row in rows]))

"""Rewriting a SQLite file removes the stale copies of moved rows, and nothing else."""

from __future__ import annotations

import asyncio
import random
import re
import sqlite3
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from mnemolog.workers.log.sqlite.log import SqliteLog, connect
from mnemolog.workers.log.sqlite.scrub import ERASED, SCHEMA, needs_rewrite, rewrite

pytestmark = pytest.mark.contract
ROWS = 3_000
NUMBERS = re.compile(rb"<(\d{5})>")


class Kept:
    """A file whose rows were inserted and deleted in random order, as in views."""

    def __init__(self, path: Path, page: int = 4_096) -> None:
        """Fill a table with rows of all lengths, and an index; erase half of them."""
        self.path = path
        with closing(sqlite3.connect(path)) as fresh:
            fresh.execute(f"PRAGMA page_size={page}")
            fresh.execute("VACUUM")
        self.one, self.other = connect(path, durable=True), connect(path, durable=False)
        self.one.executescript(SCHEMA + "CREATE TABLE texts (id INTEGER PRIMARY KEY, name TEXT UNIQUE, text TEXT);")
        self.one.execute('CREATE TABLE facts ("offset", key, stream, value)')
        draws = random.Random(1)
        lengths = (0, 20, page // 20, page // 5)

        def text(number: int) -> str:
            return f"<{number:05}>" + "x" * (2 * page if number % 100 == 0 else draws.choice(lengths))

        self.one.execute("BEGIN")
        for number in range(ROWS):
            row = (number, draws.randbytes(8).hex(), text(number))
            self.one.execute("INSERT INTO texts VALUES (?, ?, ?)", row)
        for number in draws.sample(range(ROWS), ROWS // 3):
            self.one.execute("UPDATE texts SET text = ? WHERE id = ?", (text(number), number))
        for number in draws.sample(range(ROWS), ROWS // 2):
            self.one.execute("DELETE FROM texts WHERE id = ?", (number,))
        self.one.execute(ERASED)
        self.one.execute("COMMIT")

    def copies(self) -> int:
        """Truncate the write-ahead log, and return the number of stale texts in the file."""
        self.cut()
        return len(NUMBERS.findall(self.path.read_bytes())) - len(self.rows())

    def cut(self) -> None:
        (busy, _, _) = self.one.execute("PRAGMA wal_checkpoint(TRUNCATE)").fetchone()
        assert not busy

    def rows(self) -> list[tuple[int, str, str]]:
        """Check the file's integrity and return all rows, using a fresh connection."""
        with closing(sqlite3.connect(self.path)) as fresh:
            assert fresh.execute("PRAGMA integrity_check").fetchall() == [("ok",)]
            return fresh.execute("SELECT * FROM texts ORDER BY id").fetchall()


@pytest.fixture
def kept(tmp_path: Path) -> Iterator[Kept]:
    made = Kept(tmp_path / "kept.db")
    yield made
    made.one.close()
    made.other.close()


@pytest.mark.parametrize("page", [1_024, 4_096, 65_536])
def test_guarantee_7_a_rewrite_removes_the_stale_copies_of_moved_rows(tmp_path: Path, page: int) -> None:
    kept = Kept(tmp_path / "kept.db", page)
    before = kept.rows()
    assert kept.copies() > 0, "the rows must be such that SQLite leaves something of them"
    rewrite(kept.one)
    assert kept.copies() == 0
    assert kept.rows() == before
    kept.one.close()
    kept.other.close()


def test_guarantee_7_open_connections_do_not_restore_erased_bytes_after_a_rewrite(kept: Kept) -> None:
    """The connections cache every page before the rewrite, and write to those pages afterwards."""
    kept.cut()
    for connection in (kept.one, kept.other):
        connection.execute("SELECT count(text) FROM texts").fetchone()
    gone = set(NUMBERS.findall(kept.path.read_bytes())) - {text[1:6].encode() for _, _, text in kept.rows()}
    rewrite(kept.one)
    for connection, digit in ((kept.one, "1"), (kept.other, "2")):
        connection.execute("UPDATE texts SET name = ? || substr(name, 2) WHERE id % 3 = ?", (digit, int(digit)))
    kept.cut()
    assert gone
    assert not gone & set(NUMBERS.findall(kept.path.read_bytes()))


def test_only_an_erasure_makes_another_rewrite_necessary(kept: Kept) -> None:
    assert needs_rewrite(kept.other)
    rewrite(kept.one)
    kept.other.execute("UPDATE texts SET text = text || 'y'")
    assert not needs_rewrite(kept.other)
    kept.other.execute(ERASED)
    assert needs_rewrite(kept.one)


def test_a_scrub_that_times_out_leaves_the_rewrite_to_the_next_scrub(tmp_path: Path) -> None:
    """The write-ahead log is truncated even if the scrub times out."""
    log = SqliteLog(tmp_path / "m.db", lambda: 0)
    ahead = tmp_path / "m.db-wal"

    async def told() -> None:
        assert not await log.scrub(0)
        assert ahead.stat().st_size < 50_000
        assert await log.copies()
        assert await log.scrub()
        assert not await log.copies()
        assert await log.scrub(0)
        await log.close()

    asyncio.run(told())

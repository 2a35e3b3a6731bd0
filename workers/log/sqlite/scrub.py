"""Remove the copies of erased rows that SQLite leaves in unused parts of pages.

`secure_delete` only overwrites a row's current location. SQLite moves rows between pages as their neighbours change,
and the old bytes remain visible in the raw file. `VACUUM` rebuilds every page without these copies. Overwriting the
bytes directly would be faster, but a mistake could destroy the whole log.

1. Every transaction that erases rows increments a counter in the table `slack`. So the file is rewritten only after an
   erasure, and the next process can finish the work of a killed process.
2. Rewriting blocks all writes and needs twice the file's size in free space: the caller decides when.
3. The `scrubbed` table stores two watermarks, for this file and for the vectors. Erasures below a watermark have left
   no traces.
"""

from __future__ import annotations

import sqlite3
from pathlib import Path

# The `slack` table has one row. `erased` counts the transactions that erased data, and `blanked` is that count at the
# last rewrite. The initial values differ, to force one rewrite after the table is added.
SCHEMA = """
CREATE TABLE IF NOT EXISTS slack (one INTEGER PRIMARY KEY CHECK (one = 1), erased INTEGER, blanked INTEGER,
    looks INTEGER);
INSERT OR IGNORE INTO slack VALUES (1, 1, 0, 0);
CREATE TABLE IF NOT EXISTS scrubbed (place TEXT PRIMARY KEY, below INTEGER);
"""
ERASED = "UPDATE slack SET erased = erased + 1"
"""Marks the file as needing a rewrite. Every transaction that erases rows must run this statement."""
LOOKED = "UPDATE slack SET looks = looks + 1"
"""A harmless update for forcing a non-empty commit."""
DATABASE, VECTORS = "database", "vectors"
_BYTES_A_SECOND = 40_000_000  # the assumed speed of a rewrite


def needs_rewrite(database: sqlite3.Connection) -> bool:
    """Return whether rows have been erased since the file was last rewritten."""
    (differs,) = database.execute("SELECT erased != blanked FROM slack").fetchone()
    return bool(differs or list_unscrubbed(database, DATABASE, 1))


def read_watermark(database: sqlite3.Connection, place: str) -> int:
    """Return the fact offset up to which a store has been scrubbed of erased data."""
    (below,) = database.execute("SELECT below FROM scrubbed WHERE place = ?", (place,)).fetchone() or (0,)
    return int(below)


def write_watermark(database: sqlite3.Connection, place: str, below: int) -> None:
    """Record the fact offset up to which a store has been scrubbed of erased data."""
    database.execute("INSERT OR REPLACE INTO scrubbed VALUES (?, ?)", (place, below))


def list_unscrubbed(database: sqlite3.Connection, place: str, limit: int = -1) -> list[str]:
    """Return the keys of the facts erased since a store was last scrubbed."""
    # Only tombstones lack both a stream and a value. The comparison uses `>` because "offset" counts from 1.
    sql = 'SELECT key FROM facts WHERE stream IS NULL AND "offset" > ? AND value IS NULL LIMIT ?'
    return [key for (key,) in database.execute(sql, (read_watermark(database, place), limit))]


def estimate_rewrite_seconds(path: Path) -> float:
    """Estimate how many seconds it would take to rewrite a file."""
    return path.stat().st_size / _BYTES_A_SECOND


def rewrite(database: sqlite3.Connection) -> None:
    """Rewrite every page. The old pages stay in the file until the write-ahead log is checkpointed."""
    (erased,) = database.execute("SELECT erased FROM slack").fetchone()
    database.execute("VACUUM")
    database.execute("UPDATE slack SET blanked = ?", (erased,))

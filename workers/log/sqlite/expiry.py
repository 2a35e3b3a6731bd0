"""Delete old commands and outcomes from the embedded log one at a time, to avoid blocking writes for long."""

from __future__ import annotations

import sqlite3
import time

OLDEST_OUTCOME = (
    'DELETE FROM outcomes WHERE time NOT BETWEEN ? AND ? AND "offset" = (SELECT min("offset") FROM outcomes)'
)
OLDEST_COMMAND = """
DELETE FROM commands WHERE time NOT BETWEEN ? AND ? AND "offset" = (SELECT min("offset") FROM commands)
    AND "offset" < (SELECT max("offset") FROM commands)
"""


def shorten(database: sqlite3.Connection, oldest: str, kept_period: tuple[int, int], deadline: float) -> int:
    """Delete the oldest rows that are outside `kept_period`, stopping at `deadline`, and return the count."""
    deleted_count = 0
    while database.execute(oldest, kept_period).rowcount:
        deleted_count += 1
        if time.monotonic() > deadline:
            break
    return deleted_count

"""Keep the ids of rejected events in the embedded log, so that an operator can tell which write was rejected.

An id can be personal data, and erasures don't remove a command's headers, so the log stores commands without their
event ids. If a command is rejected, its id is kept in this table until the outcome expires or the user is erased.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Iterable, Mapping

from mnemolog.domain.aggregates.person import PersonErasing
from mnemolog.domain.codec import EVENT_ID, decode_fact, decode_outcome, is_rejection
from mnemolog.domain.events.tracing import PersonErasure, Sender, find_user
from mnemolog.domain.numbering import hash_user
from mnemolog.domain.values.records import CommandRecord, Transaction
from mnemolog.workers.log.sqlite import scrub as sqlite_scrub

SCHEMA = """
CREATE TABLE IF NOT EXISTS rejected_events (command INTEGER PRIMARY KEY, tenant TEXT, user_sha256 TEXT, source TEXT,
    id TEXT, time INTEGER);
"""
"""The table of rejected events' ids.

`command` is the command's offset. `user_sha256` is null if the command does not name its user.
"""


def write(database: sqlite3.Connection, transaction: Transaction, named: Mapping[int, CommandRecord], now: int) -> None:
    """Store the event ids of a transaction's rejected commands, and delete the ids of any user or tenant it erases.

    `named` maps log offsets to the commands that have an event id.
    """
    for outcome in map(decode_outcome, filter(is_rejection, transaction.outcomes if named else ())):
        if outcome.source and (record := named.get(outcome.source.offset)):
            tenant, user = record.headers.get("tenant", ""), find_user(record)
            origin = (tenant, user and hash_user(tenant, user), record.headers.get("actor"), record.headers[EVENT_ID])
            database.execute(
                "INSERT OR REPLACE INTO rejected_events VALUES (?, ?, ?, ?, ?, ?)", (record.offset, *origin, now)
            )

    for fact_record in transaction.facts:
        if fact_record.headers.get("ce_type") == PersonErasing.TYPE:
            fact = decode_fact(fact_record, linked=False)
            if isinstance(fact.payload, PersonErasing):
                _erase(database, fact.tenant, fact.payload.user if fact.payload.what == "erasure" else None)


def _erase(database: sqlite3.Connection, tenant: str, user: str | None) -> None:
    """Delete the stored event ids that may relate to a user, or all of the tenant's ids if `user` is None."""
    erasure, hashes = PersonErasure(tenant, 0, user), {None, user and hash_user(tenant, user)}
    rows = database.execute("SELECT command, user_sha256, source, id FROM rejected_events WHERE tenant = ?", (tenant,))
    erased = [
        (offset,)
        for offset, hashed, source, event_id in rows.fetchall()
        if user is None or hashed in hashes or erasure.is_named_in(Sender(source, id=event_id))
    ]
    if erased:
        database.executemany("DELETE FROM rejected_events WHERE command = ?", erased)
        database.execute(sqlite_scrub.ERASED)


def expire(database: sqlite3.Connection, first: int, last: int) -> None:
    """Delete every id whose storage time is before `first` or after `last` (both in µs)."""
    if database.execute("DELETE FROM rejected_events WHERE time NOT BETWEEN ? AND ?", (first, last)).rowcount:
        database.execute(sqlite_scrub.ERASED)


def clear(database: sqlite3.Connection) -> None:
    """Delete all ids. Backups must not contain them, because a restore cannot tell which belong to erased users."""
    expire(database, 1, 0)


def read(database: sqlite3.Connection, offsets: Iterable[int]) -> dict[int, str]:
    """Return the stored event ids of the rejected commands at these offsets."""
    sql = "SELECT command, id FROM rejected_events WHERE command = ?"
    return dict(row for offset in offsets for row in database.execute(sql, (offset,)))


def has_user(database: sqlite3.Connection, tenant: str, user: str) -> bool:
    """Return whether the table still has the id of any of this user's rejected events."""
    sql = "SELECT 1 FROM rejected_events WHERE user_sha256 = ?"
    return database.execute(sql, (hash_user(tenant, user),)).fetchone() is not None

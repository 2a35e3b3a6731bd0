"""The usage log for embedded mode, stored in a table of the log's file and accessed through its own connection.

1. Writes are not flushed to disk: if the process is killed, its last seconds may be lost. No decision depends on them.
2. Transactions are short, so that the sequencer, which writes to the same file, hardly ever waits for them.
3. Deleted rows are overwritten (`secure_delete`). Other copies are removed when the file is scrubbed
   (`workers/log/sqlite/scrub.py`).
"""

from __future__ import annotations

import asyncio
import json
import sqlite3
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path

from mnemolog.domain.ports.usage import LastUse, UsageFilter, UsageRecord, decode_usage, encode_usage
from mnemolog.workers.log.sqlite.log import connect, connect_frozen, corruption_error, translate_errors
from mnemolog.workers.log.sqlite.scrub import ERASED
from mnemolog.workers.log.sqlite.scrub import SCHEMA as _SLACK

_SCHEMA = """
CREATE TABLE IF NOT EXISTS usage (key TEXT PRIMARY KEY, tenant TEXT, first INTEGER, agent TEXT, invoker TEXT,
    stream TEXT, actor TEXT, value BLOB) WITHOUT ROWID;
CREATE INDEX IF NOT EXISTS usage_time ON usage (tenant, first);
CREATE INDEX IF NOT EXISTS usage_owner ON usage (tenant, invoker, agent) WHERE invoker IS NOT NULL;
CREATE INDEX IF NOT EXISTS usage_stream ON usage (stream) WHERE stream IS NOT NULL;
CREATE TABLE IF NOT EXISTS last_uses (tenant TEXT, actor TEXT, at INTEGER, PRIMARY KEY (tenant, actor)) WITHOUT ROWID;
"""
# SQL expressions that check for search queries, and that extract the slot (three hex digits) from a key.
_HAS_QUERIES = """instr(CAST(value AS TEXT), '"queries":[')"""
_SLOT = "substr(key, 16, 3)"
_QUERIES_INDEX = f"CREATE INDEX IF NOT EXISTS usage_queries ON usage (tenant, {_SLOT}) WHERE {_HAS_QUERIES}"
"""An index of records with search queries. It is created lazily, so that older files can be opened read-only."""
# An SQL condition that excludes users under a legal hold, who are passed as a JSON array.
_NOT_SPARED = "(invoker IS NULL OR invoker NOT IN (SELECT atom FROM json_each(?)))"
_WRITE = "INSERT OR REPLACE INTO usage VALUES (?, ?, ?, ?, ?, ?, ?, ?)"
_READ = "SELECT key, value FROM usage WHERE key = ?"
_ROWS_AT_ONCE = 50
"""The number of rows per transaction, which takes a few milliseconds."""
_POLL_SECONDS = 0.002
"""The pause between transactions, which lets the sequencer write."""


class SqliteUsage:
    """An SQLite implementation of the `Usage` port. It is not thread-safe, but several processes may share the file.

    All methods raise Unavailable on a disk error, and Corrupt if the database file is damaged.
    """

    def __init__(self, path: Path, *, frozen: bool = False) -> None:
        """Open or create the table, read-only if `frozen`."""
        self._path = path
        with self._translate_errors(), ExitStack() as on_failure:
            self._database = connect_frozen(path) if frozen else connect(path, durable=False)
            on_failure.callback(self.disconnect)
            if not frozen:
                self._database.executescript(_SCHEMA + _SLACK)
            on_failure.pop_all()

    async def write(self, records: Sequence[UsageRecord]) -> None:
        """Store records, replacing any with the same key."""
        for start in range(0, len(records), _ROWS_AT_ONCE):
            with self._translate_errors(), self._database as database:
                database.execute("BEGIN IMMEDIATE")
                database.executemany(_WRITE, map(_make_row, records[start : start + _ROWS_AT_ONCE]))
            await asyncio.sleep(_POLL_SECONDS)

    async def records(self, usage_filter: UsageFilter, limit: int | None = None) -> Sequence[UsageRecord]:
        """Return the newest matching records, oldest first."""
        clause, values = _build_selection(usage_filter)
        sql = f"SELECT key, value FROM {clause} ORDER BY first DESC, key DESC LIMIT ?"  # noqa: S608 -- no user input
        with self._translate_errors():
            rows = self._database.execute(sql, (*values, -1 if limit is None else limit)).fetchall()
        return [decode_usage(*row) for row in reversed(rows)]

    async def count(self, usage_filter: UsageFilter) -> int:
        """Return the number of matching records."""
        clause, values = _build_selection(usage_filter)
        with self._translate_errors():
            (count,) = self._database.execute(f"SELECT count(*) FROM {clause}", values).fetchone()  # noqa: S608
        return int(count)

    async def remove(self, *selections: UsageFilter) -> int:
        """Delete the matching records and return their number."""
        return sum([await self._delete_records(selection) for selection in selections])

    async def _delete_records(self, selection: UsageFilter) -> int:
        """Delete the matching records in small batches, so that others can write in between. Return the count."""
        clause, values = _build_selection(selection)
        sql = f"DELETE FROM usage WHERE key IN (SELECT key FROM {clause} LIMIT {_ROWS_AT_ONCE})"  # noqa: S608

        total = 0
        while True:
            with self._translate_errors(), self._database as database:
                database.execute("BEGIN IMMEDIATE")
                deleted_count = database.execute(sql, values).rowcount
                if deleted_count:
                    database.execute(ERASED)

            total += deleted_count
            if deleted_count < _ROWS_AT_ONCE:
                return total
            await asyncio.sleep(_POLL_SECONDS)

    async def redact(self, change: Callable[[UsageRecord], UsageRecord], *selections: UsageFilter) -> int:
        """Replace the matching records in small batches and return how many have changed."""
        total = 0
        for selection in selections:
            with self._translate_errors():
                self._database.execute(_QUERIES_INDEX)
                clause, values = _build_selection(selection, indexed=True)
                keys = [key for (key,) in self._database.execute(f"SELECT key FROM {clause}", values)]  # noqa: S608
            for start in range(0, len(keys), _ROWS_AT_ONCE):
                if start:
                    await asyncio.sleep(_POLL_SECONDS)
                total += self._redact_rows(change, keys[start : start + _ROWS_AT_ONCE])
        return total

    def _redact_rows(self, change: Callable[[UsageRecord], UsageRecord], keys: Sequence[str]) -> int:
        """Redact rows in one transaction, so that no count is lost and no deleted record comes back."""
        with self._translate_errors(), self._database as database:
            database.execute("BEGIN IMMEDIATE")
            records = [decode_usage(*row) for key in keys for row in database.execute(_READ, [key])]

            changed = []
            for old in records:
                new = change(old)
                if new != old:
                    changed.append(new)

            if changed:
                database.executemany(_WRITE, map(_make_row, changed))
                database.execute(ERASED)
        return len(changed)

    async def write_uses(self, uses: Sequence[LastUse]) -> None:
        """Store when credentials were last used."""
        with self._translate_errors(), self._database as database:
            database.execute("BEGIN IMMEDIATE")
            database.executemany("INSERT OR REPLACE INTO last_uses VALUES (?, ?, ?)", uses)

    async def uses(self) -> Sequence[LastUse]:
        """Return when each credential was last used."""
        with self._translate_errors():
            return [LastUse(*row) for row in self._database.execute("SELECT tenant, actor, at FROM last_uses")]

    async def close(self) -> None:
        """Close the file."""
        self.disconnect()

    def disconnect(self) -> None:
        """Close the database synchronously."""
        self._database.close()

    @contextmanager
    def _translate_errors(self) -> Iterator[None]:
        try:
            with translate_errors("the usage log"):
                yield
        except sqlite3.DatabaseError as error:
            raise corruption_error(self._path, error) from error


def _make_row(record: UsageRecord) -> tuple[object, ...]:
    scope = record.scope
    names = (record.tenant, record.first, scope.agent, scope.invoker, scope.stream and _get_own_id(scope.stream))
    return (record.key, *names, record.actor, encode_usage(record))


def _build_selection(selection: UsageFilter, *, indexed: bool = False) -> tuple[str, tuple[object, ...]]:
    """Build the FROM and WHERE clauses for a selection, and return them with their parameters.

    Queries by stream or owner name their index explicitly, because SQLite would choose the time index and scan all of
    the tenant's rows. Pass `indexed` if the index on search queries exists.
    """
    conditions: list[tuple[str, object]] = [
        ("tenant = ?", selection.tenant),
        ("agent = ?", selection.agent),
        ("invoker = ?", selection.invoker),
        ("stream = ?", selection.stream and _get_own_id(selection.stream)),
        (_NOT_SPARED, json.dumps(sorted(selection.spared)) if selection.spared else None),
        ("actor = ?", selection.actor),
        ("first >= ?", selection.since),
        ("first < ?", selection.before),
        (f"{_HAS_QUERIES} AND {_SLOT} = ?", None if selection.queries_in is None else f"{selection.queries_in:03x}"),
    ]

    used = [(text, value) for text, value in conditions if value is not None]
    where = " AND ".join(text for text, _ in used) or "true"
    values = tuple(value for _, value in used)

    index = ""
    if indexed and selection.queries_in is not None:
        index = "INDEXED BY usage_queries"
    elif selection.stream is not None:
        index = "INDEXED BY usage_stream"
    elif selection.tenant is not None and selection.invoker is not None:
        index = "INDEXED BY usage_owner"

    return f"usage {index} WHERE {where}", values


def _get_own_id(stream: str) -> str:
    return stream.rpartition("/")[2]

"""The embedded log: commands, facts, outcomes and dead letters of one partition in one SQLite file.

1. `commit` flushes to disk before it returns (`synchronous=FULL` with WAL). `append` does not: a command without an
   outcome has not been acknowledged.
2. Taking the partition increments its generation. A commit with an older generation raises Fenced.
3. Erasure is physical: the rows of erased facts and of their commands are overwritten (`secure_delete`). `restart_wal`
   removes copies from the write-ahead log, and `rewrite` removes them from unused page space.
4. Timestamps always increase, even if the clock is set back, because lists are sorted by them. The log only returns to
   the clock if it is at least a day ahead, and even then timestamps increase within a stream. If a command is dated
   ahead of the clock, a header records the clock's time, which readers use to expire memories.

The columns named "offset" count from 1, and the log's offsets from 0. Hence the `- 1` and `+ 1` in the queries.
"""

from __future__ import annotations

import math
import sqlite3
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager, suppress
from pathlib import Path

from mnemolog.domain.codec import EVENT_ID
from mnemolog.domain.values.errors import Corrupt, Fenced, Unavailable
from mnemolog.domain.values.given_packing import pack_given
from mnemolog.domain.values.records import (
    CLOCK_HEADER,
    CONTROL_KEY,
    CommandRecord,
    FactRecord,
    OutcomeRecord,
    Transaction,
    page_of,
)
from mnemolog.domain.values.times import DAY
from mnemolog.files import explain_descriptor_shortage
from mnemolog.workers.log.sqlite import event_ids as sqlite_event_ids
from mnemolog.workers.log.sqlite import scrub as sqlite_scrub
from mnemolog.workers.log.sqlite.checkpoint import can_checkpoint_concurrently, checkpoint_wal, restart_wal
from mnemolog.workers.log.sqlite.expiry import OLDEST_COMMAND, OLDEST_OUTCOME, shorten
from mnemolog.workers.log.sqlite.locks import GuardedConnection
from mnemolog.workers.log.sqlite.packing import (
    REMEDY,
    pack_headers,
    pack_outcome,
    unpack_headers,
    unpack_outcome,
    unpack_value,
)

_SCHEMA = """
CREATE TABLE IF NOT EXISTS commands ("offset" INTEGER PRIMARY KEY AUTOINCREMENT, id TEXT, key TEXT, headers TEXT,
    value BLOB, time INTEGER);
CREATE INDEX IF NOT EXISTS commands_id ON commands (id);
CREATE TABLE IF NOT EXISTS facts ("offset" INTEGER PRIMARY KEY AUTOINCREMENT, key TEXT, stream TEXT, headers TEXT,
    value BLOB);
CREATE INDEX IF NOT EXISTS facts_key ON facts (key);
CREATE INDEX IF NOT EXISTS facts_stream ON facts (stream, "offset");
CREATE TABLE IF NOT EXISTS outcomes ("offset" INTEGER PRIMARY KEY AUTOINCREMENT, command TEXT, value BLOB,
    time INTEGER);
CREATE INDEX IF NOT EXISTS outcomes_command ON outcomes (command);
CREATE TABLE IF NOT EXISTS dead_letters (key TEXT PRIMARY KEY, reason TEXT, time INTEGER);
CREATE TABLE IF NOT EXISTS sequencing (one INTEGER PRIMARY KEY CHECK (one = 1), generation INTEGER);
INSERT OR IGNORE INTO sequencing VALUES (1, 0);
"""
FORMAT = 7
"""The file format.

Format 2 added packed rows. Format 3 added word blocks, which older releases would miss in an erasure. Format 4 packs
the ids of the memories and messages in an answer's prompt. Format 5 added verdicts on messages, without which older
releases would recall what a user asked to forget. Format 6 added salts and fingerprints, so that numbering continues
when a session name or memory key is reused. Format 7 added events' metadata, attributes and system messages, which an
older release would miss in an erasure by text.

The format is written when a command is appended or a sequencer takes over. Opening a folder therefore upgrades it, even
for a search, which may store blocks. Tools that read without a sequencer, such as backups, leave it unchanged.
"""
_CHECKPOINT_AT_PAGES = 16_000
"""The size of the write-ahead log (64 MiB) at which a commit runs a checkpoint.

In a server, the background thread runs one sooner.
"""
_PAGE_BYTES = 4_096
_SELECT_FROM_OFFSET = 'SELECT "offset" - 1, key, headers, value FROM facts WHERE "offset" > ? ORDER BY "offset" LIMIT ?'
_SKIM = """
WITH page(last) AS (SELECT max("offset") FROM (SELECT "offset" FROM facts WHERE "offset" > ?1 ORDER BY 1 LIMIT ?2))
SELECT "offset" - 1, key, headers, value FROM page, facts f WHERE "offset" > ?1 AND "offset" <= last AND (
    "offset" = last OR stream IS NULL OR substr(stream, -45) NOT GLOB '/session/*[0-9a-f]'
    OR (SELECT stream IS NULL AND value IS NULL FROM facts WHERE "offset" > f."offset" ORDER BY "offset" LIMIT 1))
ORDER BY "offset"
"""
"""The query for `skim_facts`.

It recognises a session's stream by its ending, which is `/session/` followed by a 36-character id.
"""
_CHECK_EVERY_ROWS = 500
"""The number of rows written between checks of the write-ahead log's length."""
_UNNOTICED_SECONDS = 0.1
"""The longest pause in writes that is considered unnoticeable."""
_UNRECORDED_LEAD_MICROS = 100_000
"""How far timestamps may run ahead of the clock, as in a burst of commands, before the skew is recorded."""
_PRIMARY_CODE_MASK = 0xFF
"""Turns an extended result code of SQLite, such as SQLITE_BUSY_SNAPSHOT, into its primary code."""
_LOCK_WAIT_MS = 30_000
_SCRUB_WAIT_MS = 100
"""The lock timeout of `restart_wal`. It is short, because writes are blocked meanwhile."""


def connect(path: Path, *, durable: bool, alone: bool = False) -> sqlite3.Connection:
    """Open a database connection. Raises Corrupt if the file is damaged or is not a mnemolog database.

    A `durable` connection flushes every commit to disk; others leave that to the next durable commit. A commit
    checkpoints a long write-ahead log if that is safe with this version of SQLite, or if the connection is `alone` on
    the file.
    """
    database = sqlite3.connect(
        path, isolation_level=None, check_same_thread=False, timeout=30, factory=GuardedConnection
    )
    try:
        database.execute("PRAGMA journal_mode=WAL")
        database.execute(f"PRAGMA synchronous={'FULL' if durable else 'NORMAL'}")
        database.execute("PRAGMA secure_delete=ON")
        database.execute(f"PRAGMA fullfsync={'ON' if durable else 'OFF'}")  # macOS: flush the drive's cache, too
        # Checkpoints must be durable, since they move committed data.
        database.execute("PRAGMA checkpoint_fullfsync=ON")
        pages = _CHECKPOINT_AT_PAGES if alone or can_checkpoint_concurrently() else 0
        database.execute(f"PRAGMA wal_autocheckpoint={pages}")
        database.execute(f"PRAGMA busy_timeout={_LOCK_WAIT_MS}")
        (version,) = database.execute("PRAGMA user_version").fetchone()
    except sqlite3.OperationalError:  # The file may be intact, and merely locked, read-only or full.
        database.close()
        raise
    except sqlite3.DatabaseError as error:
        database.close()
        raise corruption_error(path, error) from error

    if not 0 <= version <= FORMAT:
        database.close()
        message = f"{path} has format {version}; this version of mnemolog reads up to format {FORMAT}; upgrade mnemolog"
        raise Corrupt(message)

    database.alone = alone
    database.guard(path)
    return database


def truncate_wal(database: sqlite3.Connection) -> bool:
    """Checkpoint and empty the write-ahead log. Return False if a reader still needs it.

    The connection must be the only one that writes to the file.
    """
    database.execute("PRAGMA busy_timeout=0")
    try:
        is_busy, *_ = database.execute("PRAGMA wal_checkpoint(TRUNCATE)").fetchone()
    finally:
        database.execute(f"PRAGMA busy_timeout={_LOCK_WAIT_MS}")
    return not is_busy


def connect_frozen(path: Path) -> sqlite3.Connection:
    """Open a database read-only, without creating any side files.

    The database must have been closed, because its write-ahead log is ignored. It must not be written to while open.
    """
    address = f"{path.resolve().as_uri()}?immutable=1"
    return sqlite3.connect(address, uri=True, isolation_level=None, check_same_thread=False)


def corruption_error(path: Path, error: object) -> Corrupt:
    """Return the error for a file that SQLite cannot read."""
    return Corrupt(f"{path} cannot be read as a mnemolog database ({error}); {REMEDY}")


@contextmanager
def translate_errors(label: str) -> Iterator[None]:
    """Turn SQLite's operational errors (locked, read-only, full) into Unavailable; `label` names the file."""
    try:
        yield
    except sqlite3.OperationalError as error:
        message = f"{label} cannot be read or written now: {explain_descriptor_shortage(error) or error}"
        raise Unavailable(message) from error


class SqliteLog:
    """The log for embedded mode, which has a single partition. Methods run on the caller's thread."""

    def __init__(self, path: Path, clock: Callable[[], int], *, frozen: bool = False) -> None:
        """Open or create the file, read-only if `frozen`. `clock` returns µs since the Unix epoch."""
        self._path = path
        self._clock = clock

        # Commits on `_durable` are flushed to disk, and commits on `_quick` are not (rule 1).
        if frozen:
            self._durable = self._quick = connect_frozen(path)
        else:
            # Create the file ourselves, because SQLite would make it readable by all users. SQLite's `-wal` and `-shm`
            # files inherit its permissions.
            with suppress(OSError):
                path.touch(0o600, exist_ok=False)
            with ExitStack() as on_failure:
                self._durable = on_failure.enter_context(closing(connect(path, durable=True)))
                self._quick = on_failure.enter_context(closing(connect(path, durable=False)))
                self._quick.executescript(_SCHEMA + sqlite_scrub.SCHEMA + sqlite_event_ids.SCHEMA)
                on_failure.pop_all()

        self._marked = self._quick.execute("PRAGMA user_version").fetchone() == (FORMAT,)
        self._rows = 0
        self._rewritten: int | None = None
        """The end offset of the facts when the file was last rewritten.

        Truncating the write-ahead log resets it to None.
        """
        self._generation = -1
        """The generation obtained by `take`. The initial -1 makes every commit raise Fenced."""
        self._head: Sequence[CommandRecord] = ()
        self._tail: Sequence[FactRecord] = ()
        """The most recently written facts, cached until the next read. `_head` does the same for commands."""
        self._named: dict[int, CommandRecord] = {}
        """The commands with an event id that have no outcome yet, by offset.

        The id is only stored if one is rejected.
        """

    async def append(self, partition: int, commands: Sequence[CommandRecord]) -> Sequence[int]:
        """Append commands and return their offsets, in order."""
        del partition
        self._mark_format()
        with all_or_nothing(self._quick) as database:
            last_row = database.execute('SELECT time FROM commands ORDER BY "offset" DESC LIMIT 1').fetchone()
            last_time = last_row[0] if last_row else 0
            first_offset = next_offset(database, "commands")

            records = []
            for offset, command in enumerate(commands, first_offset):
                records.append(_date_command(command, offset, self._clock(), last_time))
                last_time = records[-1].time

            database.executemany(
                "INSERT INTO commands (id, key, headers, value, time) VALUES (?, ?, ?, ?, ?)",
                map(_make_command_row, records),
            )

        self._named.update((record.offset, record) for record in records if EVENT_ID in record.headers)
        self._head = records  # The sequencer usually reads these next, so caching them saves a query.
        return [record.offset for record in records]

    async def commands(self, partition: int, start: int, limit: int) -> Sequence[CommandRecord]:
        """Return up to `limit` commands, starting at offset `start`."""
        del partition
        head = self._head
        self._head = ()
        if head and head[0].offset == start:
            return page_of(head, limit)

        fields = '"offset" - 1, id, key, headers, value, time'
        sql = f'SELECT {fields} FROM commands WHERE "offset" > ? ORDER BY "offset" LIMIT ?'  # noqa: S608 -- ours
        with closing(self._quick.execute(sql, (start, limit))) as rows:
            return page_of(map(_make_command_record, rows), limit)

    async def bounds(self, partition: int) -> tuple[int, int]:
        """Return the offset of the oldest retained command, and the offset of the next command."""
        del partition
        end = next_offset(self._quick, "commands")
        (first,) = self._quick.execute('SELECT min("offset") - 1 FROM commands').fetchone()
        return (end if first is None else first), end

    async def facts(self, partition: int, start: int, limit: int) -> Sequence[FactRecord]:
        """Return up to `limit` fact records, starting at offset `start`."""
        del partition
        tail = self._tail
        self._tail = ()
        if tail and tail[0].offset == start:
            return page_of(tail, limit)

        with closing(self._quick.execute(_SELECT_FROM_OFFSET, (start, limit))) as rows:
            return page_of(map(_make_fact_record, rows), limit)

    async def skim_facts(self, partition: int, start: int, limit: int) -> Sequence[FactRecord]:
        """Like `facts`, but leave out the facts of sessions, which the vector index ignores.

        A session's fact is still returned if it ends the page or precedes a tombstone, because the index needs its
        position for a checkpoint.
        """
        del partition
        with closing(self._quick.execute(_SKIM, (start, limit))) as rows:
            return page_of(map(_make_fact_record, rows), limit)

    async def stream(self, name: str) -> Sequence[FactRecord]:
        """Return the records of a stream, given its full name or the id at its end."""
        where = "stream = ?1" if "/" in name else "substr(stream, -length(?1) - 1) = '/' || ?1"
        sql = f'SELECT "offset" - 1, key, headers, value FROM facts WHERE {where} ORDER BY "offset"'  # noqa: S608 -- ours
        return [_make_fact_record(row) for row in self._quick.execute(sql, (name,))]

    async def end(self, partition: int) -> int:
        """Return the offset after the last fact record."""
        del partition
        return next_offset(self._quick, "facts")

    async def outcome(self, partition: int, command: str) -> OutcomeRecord | None:
        """Return the newest outcome of a command, or None."""
        del partition
        sql = 'SELECT value FROM outcomes WHERE command = ? ORDER BY "offset" DESC LIMIT 1'
        row = self._quick.execute(sql, (command,)).fetchone()
        return OutcomeRecord(command, unpack_outcome(row[0])) if row else None

    async def outcomes(self, partition: int, start: int, limit: int) -> Sequence[tuple[int, OutcomeRecord]]:
        """Return up to `limit` outcomes and their offsets, starting at `start`."""
        del partition
        sql = 'SELECT "offset" - 1, command, value FROM outcomes WHERE "offset" > ? ORDER BY "offset" LIMIT ?'
        rows = self._quick.execute(sql, (start, limit))
        return [(offset, OutcomeRecord(command, unpack_outcome(value))) for offset, command, value in rows]

    def read_event_ids(self, offsets: Iterable[int]) -> dict[int, str]:
        """Return the event ids that are kept for the rejected commands at these offsets."""
        return sqlite_event_ids.read(self._quick, offsets)

    def clear_event_ids(self) -> None:
        """Delete the ids of all rejected events."""
        with all_or_nothing(self._quick) as database:
            sqlite_event_ids.clear(database)

    async def outcomes_end(self, partition: int) -> int:
        """Return the offset after the last outcome."""
        del partition
        return next_offset(self._quick, "outcomes")

    async def take(self, partition: int) -> None:
        """Take over the partition, fencing the previous sequencer."""
        del partition
        self._mark_format()
        with all_or_nothing(self._durable) as database:
            database.execute("UPDATE sequencing SET generation = generation + 1")
            (self._generation,) = database.execute("SELECT generation FROM sequencing").fetchone()

    async def commit(self, partition: int, transaction: Transaction) -> int:
        """Append and flush the results of a batch; return the next fact's offset. Raises Fenced."""
        del partition
        with all_or_nothing(self._durable) as database:
            (generation,) = database.execute("SELECT generation FROM sequencing").fetchone()
            if generation != self._generation:
                message = "another process is now the sequencer of this data folder; stop one of the two"
                raise Fenced(message)

            now = self._clock()
            _write(database, transaction, now)
            sqlite_event_ids.write(database, transaction, self._named, now)
            end = next_offset(database, "facts")

        self._named = {
            offset: record for offset, record in self._named.items() if offset >= transaction.position.offset
        }
        self._rows += len(transaction.facts) + len(transaction.outcomes)
        if self._rows >= _CHECK_EVERY_ROWS:
            self._rows = 0
            self._shorten_log()

        # Cache the facts to save a query: the views usually read them next.
        self._head = ()
        self._tail = _list_written_facts(transaction, end)
        return end

    async def expire(self, commands_before: int, outcomes_before: int, seconds: float = math.inf) -> bool:
        """Remove commands and outcomes older than these timestamps (µs), and their dead letters. This blocks writes.

        Returns False if it ran out of time. Rows are deleted oldest first, stopping at the first row that must be kept.
        The newest command is never deleted, because an idle log's position is checked against it. Setting the clock
        back extends the retention of outcomes by the same amount.
        """
        with all_or_nothing(self._quick) as database:
            deadline = time.monotonic() + seconds
            latest_plausible = self._clock() + DAY  # Treat timestamps over a day ahead as clock errors.
            if shorten(database, OLDEST_COMMAND, (commands_before, latest_plausible), deadline):
                database.execute(sqlite_scrub.ERASED)
            shorten(database, OLDEST_OUTCOME, (outcomes_before, latest_plausible), deadline)
            sqlite_event_ids.expire(database, outcomes_before, latest_plausible)
            database.execute("DELETE FROM dead_letters WHERE time < ?", (commands_before,))
            return time.monotonic() < deadline

    async def scrub(self, seconds: float = math.inf) -> bool:
        """Remove all copies of erased data from the file and its write-ahead log; writes are blocked meanwhile.

        Return False if that would take longer than `seconds`, or a reader still needs the write-ahead log.
        """
        if not await self.restart_wal():
            return False
        if not await self.copies():
            return True
        if sqlite_scrub.estimate_rewrite_seconds(self._path) > seconds:
            return False
        return await self.rewrite()

    async def restart_wal(self) -> bool:
        """Checkpoint the write-ahead log and restart it empty. Return False if a reader may still need it."""
        for connection in (self._durable, self._quick):
            connection.execute(f"PRAGMA busy_timeout={_SCRUB_WAIT_MS}")  # writes wait meanwhile

        try:
            restarted = restart_wal(self._path, self._durable, self._quick, sqlite_scrub.LOOKED)
            if restarted and self._rewritten is not None:
                sqlite_scrub.write_watermark(self._quick, sqlite_scrub.DATABASE, self._rewritten)
                self._rewritten = None
        except sqlite3.OperationalError as error:
            if error.sqlite_errorcode & _PRIMARY_CODE_MASK != sqlite3.SQLITE_BUSY:
                raise
            return False
        finally:
            for connection in (self._durable, self._quick):
                connection.execute(f"PRAGMA busy_timeout={_LOCK_WAIT_MS}")

        return restarted

    async def checkpoint(self) -> None:
        """Copy the write-ahead log into the database file, waiting for readers that are in the way."""
        self._durable.execute("PRAGMA wal_checkpoint(FULL)").fetchall()

    async def copies(self) -> bool:
        """Return whether pages may contain copies of rows that were erased since the file was last rewritten."""
        return sqlite_scrub.needs_rewrite(self._quick)

    @property
    def small(self) -> bool:
        """Whether the file is small enough to rewrite without a noticeable pause."""
        return sqlite_scrub.estimate_rewrite_seconds(self._path) < _UNNOTICED_SECONDS

    async def rewrite(self) -> bool:
        """Rewrite the file. This blocks writes for about 25 ms per megabyte.

        Return False if a reader needs the old pages. They are removed when `restart_wal` next succeeds.
        """
        end = await self.end(0)
        sqlite_scrub.rewrite(self._durable)
        self._rewritten = end
        return await self.restart_wal()

    def _mark_format(self) -> None:
        if not self._marked:
            self._quick.execute(f"PRAGMA user_version={FORMAT}")
            self._marked = True

    def _shorten_log(self) -> None:
        """Checkpoint a long write-ahead log, if this version of SQLite cannot safely do so within a commit."""
        wal_path = self._path.with_name(f"{self._path.name}-wal")
        if not can_checkpoint_concurrently() and wal_path.stat().st_size > _CHECKPOINT_AT_PAGES * _PAGE_BYTES:
            checkpoint_wal(self._durable, self._quick)

    async def close(self) -> None:
        """Close the file. The last connection to close checkpoints the write-ahead log."""
        self.disconnect()

    def disconnect(self) -> None:
        """Close the database synchronously."""
        self._quick.close()
        self._durable.close()


class all_or_nothing:  # noqa: N801 -- lowercase because it is used like a function
    """A context manager that runs a write transaction, and rolls it back on any error."""

    def __init__(self, database: sqlite3.Connection) -> None:
        self._database = database

    def __enter__(self) -> sqlite3.Connection:
        self._database.execute("BEGIN IMMEDIATE")
        return self._database

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        try:
            if kind is None:
                self._database.execute("COMMIT")
        finally:
            if self._database.in_transaction:
                self._database.execute("ROLLBACK")


def _date_command(command: CommandRecord, offset: int, clock: int, last: int) -> CommandRecord:
    """Assign an offset and a timestamp to a command. If the timestamp is well ahead of the clock, record both."""
    timestamp = clock if last - clock >= DAY else max(clock, last + 1)
    headers = (
        {**command.headers, CLOCK_HEADER: str(clock)}
        if timestamp - clock > _UNRECORDED_LEAD_MICROS
        else command.headers
    )
    return CommandRecord(command.key, headers, command.value, offset, timestamp, command.meant)


def _make_command_row(record: CommandRecord) -> tuple[object, ...]:
    identifier = record.headers.get("ce_id", "")
    value = record.value and pack_given(record.value)
    headers = record.headers
    if EVENT_ID in headers:
        headers = {name: text for name, text in headers.items() if name != EVENT_ID}
    return identifier, record.key, pack_headers(headers, identifier), value, record.time


def _make_fact_row(record: FactRecord) -> tuple[object, ...]:
    value = record.value and pack_given(record.value)
    return record.key, record.headers["stream"], pack_headers(record.headers, record.key), value


def _write(database: sqlite3.Connection, transaction: Transaction, now: int) -> None:
    """Write the rows of a transaction; tombstones replace the facts that they erase.

    The values of forgotten and discarded commands are cleared.
    """

    def execute_many(sql: str, rows: Sequence[tuple[object, ...]]) -> None:
        if rows:
            database.executemany(sql, rows)

    insert_fact = "INSERT INTO facts (key, stream, headers, value) VALUES (?, ?, ?, ?)"
    execute_many(insert_fact, [_make_fact_row(record) for record in transaction.facts])
    execute_many("DELETE FROM facts WHERE key = ? AND value IS NOT NULL", [(key,) for key in transaction.tombstones])
    execute_many(insert_fact, [(key, None, "{}", None) for key in transaction.tombstones])

    # Only clear commands that have been processed, since a pending retry may have the same id.
    decided = transaction.position.offset
    clear_command = 'UPDATE commands SET value = NULL WHERE id = ? AND "offset" <= ?'
    execute_many(clear_command, [(command, decided) for command in transaction.forget])
    execute_many(
        'UPDATE commands SET value = NULL WHERE "offset" = ?', [(offset + 1,) for offset in transaction.discard]
    )

    # Discarding a command does not require a rewrite. Appending and clearing never move rows, so they leave no stale
    # copies, and `expire` requests its own rewrite. The copy in the write-ahead log is removed by `restart_wal`, which
    # runs after any erasure, every minute, and when the folder is closed.
    if transaction.tombstones or transaction.forget:
        database.execute(sqlite_scrub.ERASED)

    # Only the newest control record is kept, as compaction would do on Kafka.
    if transaction.control:
        database.execute("DELETE FROM facts WHERE key = ?", (CONTROL_KEY,))
        control = _make_control_record(transaction)
        database.execute(insert_fact, (CONTROL_KEY, None, pack_headers(control.headers, CONTROL_KEY), control.value))

    insert_outcome = "INSERT INTO outcomes (command, value, time) VALUES (?, ?, ?)"
    execute_many(insert_outcome, [(outcome.key, pack_outcome(outcome.value), now) for outcome in transaction.outcomes])
    insert_letter = "INSERT OR REPLACE INTO dead_letters VALUES (?, ?, ?)"
    execute_many(insert_letter, [(letter.key, letter.reason, now) for letter in transaction.dead_letters])


def _list_written_facts(transaction: Transaction, end: int) -> Sequence[FactRecord]:
    """Return the fact records that `_write` stored for a transaction, in order. `end` is the offset after the last."""
    records = [*transaction.facts, *(FactRecord(key, {}, None) for key in transaction.tombstones)]
    if transaction.control:
        records.append(_make_control_record(transaction))

    erased_keys = set(transaction.tombstones)
    first_offset = end - len(records)
    # If a fact was erased in the same transaction, only its tombstone remains.
    return [
        FactRecord(record.key, record.headers, record.value, first_offset + index, record.meant)
        for index, record in enumerate(records)
        if record.value is None or record.key not in erased_keys
    ]


def _make_control_record(transaction: Transaction) -> FactRecord:
    return FactRecord(CONTROL_KEY, {"position": str(transaction.position), "command": transaction.last}, b"{}")


def next_offset(database: sqlite3.Connection, table: str) -> int:
    """Return a table's next offset, which is the number of rows ever inserted."""
    row = database.execute("SELECT seq FROM sqlite_sequence WHERE name = ?", (table,)).fetchone()
    return int(row[0]) if row else 0


def _make_command_record(row: tuple[int, str, str, bytes | str, bytes | None, int]) -> CommandRecord:
    offset, identifier, key, headers, value, time = row
    return CommandRecord(key, unpack_headers(headers, identifier), unpack_value(value), offset, time)


def _make_fact_record(row: tuple[int, str, bytes | str, bytes | None]) -> FactRecord:
    offset, key, headers, value = row
    return FactRecord(key, unpack_headers(headers, key), unpack_value(value), offset)

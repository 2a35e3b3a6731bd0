"""Measure what the idempotency window costs a sequencer whose commands all belong to one slot (Linux).

    python -m bench.window [--commands 100000] [--keys 0] [--cold] [--beside CHECKOUT]

The sequencer decides one user's events in full batches, and saves its snapshot like one of eight partitions on Kafka.
There is no log, so the times cover only deciding and saving. `--keys` fills the window with a day's keys beforehand,
which then expire as fast as new ones arrive. `--cold` evicts the snapshot from the page cache after every save, as if
it were much larger than memory. `--beside` measures another release in alternating rounds.
"""

from __future__ import annotations

import argparse
import json
import os
import resource
import sqlite3
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import closing
from dataclasses import replace
from pathlib import Path

import msgpack

from mnemolog.domain.aggregates.named_session import AddEvent, AgentEvent, EventOwner
from mnemolog.domain.aggregates.state import Answered
from mnemolog.domain.codec import Envelope, encode_command
from mnemolog.domain.routing import slot_of_command
from mnemolog.domain.values.ids import command_id, make_id
from mnemolog.domain.values.records import CommandRecord
from mnemolog.domain.values.rules import Rules
from mnemolog.domain.values.times import DAY
from mnemolog.process import clock, setup
from mnemolog.workers.sequencer.batch_limit import BATCH
from mnemolog.workers.sequencer.decide_batch import Sequencer
from mnemolog.workers.sequencer.loop import save_if_due
from mnemolog.workers.sequencer.snapshot_file import open_snapshot
from mnemolog.workers.sequencer.snapshot_sqlite import SqliteSnapshot
from mnemolog.workers.sequencer.state import State

ROUNDS = 5
_PARTITIONS = 8
_SESSIONS = 50
_TENANT, _ACTOR = "acme", "agent/shop"
_BLOCK_BYTES = 512


def make_envelope(number: int) -> Envelope:
    """Return a command that appends an event to one of the user's sessions."""
    event = AgentEvent(session=f"run {number % _SESSIONS}", agent="bot", type="tick", body={"n": number})
    command = AddEvent(target=EventOwner(user="service"), parts=(event,))
    identifier = command_id(_TENANT, _ACTOR, str(number))
    slot = slot_of_command(_TENANT, identifier, command) or 0
    return Envelope(identifier, _TENANT, _ACTOR, slot, os.urandom(32), command)


def make_batches(count: int, start: int, interval: int) -> Iterator[list[CommandRecord]]:
    """Yield full batches of commands that are `interval` µs apart."""
    for first in range(0, count, BATCH):
        yield [
            replace(encode_command(make_envelope(offset)), offset=offset, time=start + offset * interval)
            for offset in range(first, min(first + BATCH, count))
        ]


def fill_window(database: sqlite3.Connection, keys: int, end: int) -> None:
    """Insert keys for the 25 hours before `end` directly, since running that many commands would take too long."""
    slot = make_envelope(0).slot
    stream = f"{_TENANT}/session/{make_id(end, slot, b'', 0)}"

    def make_row(ordinal: int) -> tuple[int, int, str, bytes]:
        written_at = end - (keys - ordinal) * DAY * 25 // 24 // keys
        fact = Answered(0, stream, ordinal, f"event/{ordinal}", written_at, bytes(16), bytes(32), 1)
        return slot, ordinal, command_id(_TENANT, _ACTOR, f"old {ordinal}"), msgpack.packb((written_at, (fact,)))

    database.execute("PRAGMA cache_size = -1000000")
    database.execute("BEGIN")
    database.executemany("INSERT INTO state_window VALUES (?, ?, ?, ?)", map(make_row, range(keys)))
    database.execute("INSERT INTO state_slots VALUES (?, ?, ?)", (slot, keys, end))
    database.execute("COMMIT")


def evict(file: Path) -> None:
    """Remove a database and its write-ahead log from the page cache."""
    for path in file.parent.glob(f"{file.name}*"):
        if not path.name.endswith("-shm"):  # Closing that file would release SQLite's locks on it.
            with path.open("rb") as opened:
                os.fsync(opened.fileno())
                os.posix_fadvise(opened.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def measure(file: Path, options: argparse.Namespace) -> dict[str, float]:
    """Return the figures of one round."""
    start = clock.now()
    with closing(open_snapshot(file)) as database:
        SqliteSnapshot(database, Rules())
        if options.keys:
            fill_window(database, options.keys, start)

    cpu_seconds, pauses = 0.0, []
    with closing(open_snapshot(file)) as database:
        state = State(SqliteSnapshot(database, Rules()))
        sequencer = Sequencer(state, Rules())
        before = resource.getrusage(resource.RUSAGE_SELF)
        for batch in make_batches(options.commands, start, DAY // options.keys if options.keys else 100):
            if options.cold and not state.unsaved:
                evict(file)
            cpu_start, wall_start = time.process_time(), time.perf_counter()
            sequencer.sequence(batch)
            save_if_due(state, _PARTITIONS)
            cpu_seconds += time.process_time() - cpu_start
            pauses.append(time.perf_counter() - wall_start)
        state.save()
        after = resource.getrusage(resource.RUSAGE_SELF)
        (keys,) = database.execute("SELECT count(*) FROM state_window").fetchone()
        sql = "SELECT sum(pgsize) FROM dbstat WHERE name IN ('state_window', 'state_window_command')"
        (window_bytes,) = database.execute(sql).fetchone()

    if options.cold:
        evict(file)
    check_start = time.perf_counter()
    open_snapshot(file).close()
    return {
        "CPU µs per command": cpu_seconds * 1e6 / options.commands,
        "wall µs per command": sum(pauses) * 1e6 / options.commands,
        "longest batch, ms": max(pauses) * 1e3,
        **({} if options.keys else {"peak MiB": after.ru_maxrss / 1_024}),  # Filling the window needs more.
        "bytes read per command": (after.ru_inblock - before.ru_inblock) * _BLOCK_BYTES / options.commands,
        "bytes written per command": (after.ru_oublock - before.ru_oublock) * _BLOCK_BYTES / options.commands,
        "keys at the end": keys,
        "bytes per key": window_bytes / keys,
        "snapshot MB": file.stat().st_size / 1e6,
        "check at start-up, ms": (time.perf_counter() - check_start) * 1e3,
    }


def measure_in(checkout: Path) -> dict[str, float]:
    """Run one round in a subprocess, using the code in `checkout`."""
    command = [sys.executable, "-P", __file__, *sys.argv[1:], "--once"]
    output = subprocess.check_output(command, env=os.environ | {"PYTHONPATH": str(checkout)})  # noqa: S603 -- this file
    figures: dict[str, float] = json.loads(output)
    return figures


def main() -> None:
    """Read the options, and print the medians."""
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--commands", type=int, default=100_000)
    parser.add_argument("--keys", type=int, default=0, help="the number of keys in the window at the start")
    parser.add_argument("--cold", action="store_true", help="evict the snapshot from the page cache after every save")
    parser.add_argument("--beside", type=Path, help="a checkout of another release")
    parser.add_argument("--once", action="store_true", help="print one round as JSON")
    options = parser.parse_args()

    if options.once:
        setup.set_up()
        with tempfile.TemporaryDirectory() as folder:
            json.dump(measure(Path(folder, "0.db"), options), sys.stdout)
        return

    checkouts = [Path(__file__).parents[1], *filter(None, [options.beside])]
    rounds = [[measure_in(checkout) for checkout in checkouts] for _ in range(ROUNDS)]
    for name in rounds[0][0]:
        own, *others = (statistics.median(figures[name] for figures in runs) for runs in zip(*rounds, strict=True))
        comparison = "".join(f", against {other:,.0f}: {own / other:.2f} times" for other in others if other)
        sys.stdout.write(f"{name}: {own:,.0f}{comparison}\n")


if __name__ == "__main__":
    main()

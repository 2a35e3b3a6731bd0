"""Measure how fast events are found, counted, followed and appended: `python -m bench.events` (Linux).

1. Each figure is the CPU time of the client, plus that of any server, Redis and broker. The sides take turns.
2. The peer is the `eventsourcing` package with a Python filter. It has no checksums, hash chain or erasure.
3. Every answer is compared with a plain filter over the input.
4. The exit code is 1 if one query for all events makes Redis send more than twice as many bytes as reading the same
   events user by user.
"""

from __future__ import annotations

import argparse
import re
import sys
import tempfile
from collections.abc import Iterator, Mapping
from contextlib import ExitStack
from functools import partial
from pathlib import Path

from bench.events.sides import FIRST_EVENTS, ROOT, Side
from bench.events.tasks import FILL
from bench.events.traces import read_traces
from bench.events.ways import PEER, WAYS, Deployment, Setup, start_broker
from bench.events.workload import WRITES, Answer, Workload
from bench.rounds import Cost, run_rounds
from bench.systems import OURS

_RELEASE = "release"
_BYTES = "bytes from Redis"
_MAX_BYTES_RATIO = 2
_COLUMNS = ("Work", "CPU ms", "Times as fast as the release", f"Times as fast as {PEER}")


def _time_task(side: Side, task: str, expected: Answer | None, _round: int) -> Cost:
    spent, answer = side.run(task)
    found = answer.total() if isinstance(expected, int) else answer
    assert expected is None or found == expected, f"the answer to {task!r} is wrong"
    return {"cpu": spent}


def _compare(sides: Mapping[str, Side], task: str, answers: Mapping[str, Answer], rounds: int) -> Iterator[str]:
    """Yield the cells of a task's row."""
    turns = {
        name: partial(_time_task, side, task, answers.get(task)) for name, side in sides.items() if task in side.tasks
    }
    costs = run_rounds(turns, rounds)
    yield f"{costs[OURS]['cpu']:,.0f}"
    for name in (_RELEASE, PEER):
        yield str(costs.get(name, {}).get("cpu ratio", ""))


def _print_row(*cells: str) -> None:
    print("|", " | ".join(cells), "|", flush=True)


def _measure(workload: Workload, events: int, options: argparse.Namespace) -> bool:
    """Print the rows for one store size, and return whether Redis sent few enough bytes."""
    checkouts = {OURS: ROOT} | ({_RELEASE: options.release.resolve()} if options.release else {})
    answers = workload.list_answers() | {FIRST_EVENTS: min(events, 50)}
    is_wanted = re.compile(options.only).search
    reading = Setup(workload, checkouts, options.partitions, for_writing=False)
    for way in options.ways:
        has_writes = way != "shell" and any(map(is_wanted, WRITES))
        for setup in (reading, reading._replace(for_writing=True)) if has_writes else (reading,):
            with ExitStack() as exits:
                sides = WAYS[way](exits, setup)
                for task in sides[OURS].tasks:
                    if task != FILL and (task in WRITES) == setup.for_writing and is_wanted(task):
                        _print_row(f"{events:,}, {way}: {task}", *_compare(sides, task, answers, options.rounds))

    if "kafka" not in options.ways or not is_wanted(_BYTES):
        return True
    with ExitStack() as exits:
        ratio = Deployment(exits, reading, OURS, start_broker(exits, reading)).compare_bytes()
    _print_row(f"{events:,}, kafka: {_BYTES}, relative to reading user by user", f"{ratio:.2f}", "", "")
    return ratio <= _MAX_BYTES_RATIO


def main() -> int:
    """Print a table for all sizes; return the exit code."""
    parser = argparse.ArgumentParser(
        prog="python -m bench.events", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument(
        "traces", type=Path, nargs="*", help="files of tau-bench or SWE-agent (default: generated runs)"
    )
    parser.add_argument("--events", type=int, nargs="+", default=[2_000, 100_000], help="the sizes of the stores")
    parser.add_argument("--release", type=Path, metavar="CHECKOUT", help="compare with another version")
    parser.add_argument("--ways", nargs="+", choices=WAYS, default=list(WAYS))
    parser.add_argument("--only", default="", metavar="PATTERN", help="only the tasks whose names match")
    parser.add_argument("--partitions", type=int, default=16)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--keep", type=Path, metavar="FOLDER", help="keep the stores for runs with the same traces")
    options = parser.parse_args()

    traces = read_traces(options.traces)
    _print_row(*_COLUMNS)
    print("|---|--:|--:|--:|")
    with tempfile.TemporaryDirectory(prefix="mnemolog-bench-") as scratch:
        root = (options.keep or Path(scratch)).resolve()
        met = [_measure(Workload.create(root / str(size), traces, size), size, options) for size in options.events]
    return int(not all(met))


if __name__ == "__main__":
    sys.exit(main())

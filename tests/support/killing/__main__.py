"""`make kill`: repeatedly kill and disconnect every process under load (`python -m tests.support.killing --runs 10`).

Each run kills or disconnects one process, waits until the others have taken over, and checks the whole log and all
views. The load has no backpressure, so choose a `--rate` that the machine can sustain, such as 100 on two cores.
"""

from __future__ import annotations

import argparse
import logging
import os
import shutil
import signal
import sys
import tempfile
import time
import traceback
from contextlib import closing, contextmanager, nullcontext
from pathlib import Path

import httpx

from deploy.stack.kafka import Broker
from tests.support import qdrants
from tests.support.brokers import Kafka
from tests.support.killing.cuts import CUTS, RESUME_SECONDS
from tests.support.killing.matrix import ACTS, NEEDS_NEW_LOG, strike
from tests.support.killing.processes import Deployment
from tests.support.killing.qdrant_nodes import QdrantCluster
from tests.support.redis_servers import KvrocksServer, RedisServer

_ROLES = ("router", "sequencer", "projector")
_CUTS_PER_LOG = 10
"""Every check reads the whole log, so after this many cuts it is cheaper to start a new deployment."""
_CLEANUP_SECONDS = 60


class TooSlow(KeyboardInterrupt):
    """Raised when a scenario's time is up. Like Ctrl-C, it passes through asyncio and the clients' retry loops."""


def main() -> int:
    logging.getLogger("aiokafka").setLevel(logging.CRITICAL)  # errors about a killed broker are expected
    parser = argparse.ArgumentParser(prog="make kill", description=__doc__)
    parser.add_argument("--runs", type=int, default=10, help="how often each process is killed")
    parser.add_argument("--rate", type=int, default=220, help="commands a second that are published meanwhile")
    parser.add_argument("--seconds", type=int, default=300, help="the time after which a scenario fails")
    parser.add_argument("--only", choices=ACTS, action="append", help="one kind of kill or cut; may be repeated")
    parser.add_argument("--kvrocks", action="store_true", help="with Kvrocks in Redis' place (see TEST_KVROCKS)")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="mnemolog-kill-") as base:
        folder = Path(base)
        (folder / "broker").mkdir()
        redis = KvrocksServer() if options.kvrocks else RedisServer()
        broker, qdrant = Broker(folder / "broker"), qdrants.killable()
        broker.start()
        try:
            return _matrix(Kafka(broker.servers, broker), redis, qdrant, folder, options)
        finally:
            qdrant.remove()
            redis.remove()
            broker.stop()


def _matrix(
    kafka: Kafka, redis: RedisServer, qdrant: qdrants.QdrantServer, folder: Path, options: argparse.Namespace
) -> int:
    wrong = 0
    if isinstance(qdrant, qdrants.QdrantFront):
        _say(f"qdrant-client's local mode stands in for Qdrant: {qdrants.BINARY} names no program to start")
    names = list(options.only or ACTS)
    if "qdrant_node" in names and not os.environ.get(qdrants.BINARY):
        _say(f"qdrant_node is left out: it needs {qdrants.BINARY}")
        names.remove("qdrant_node")

    waiting = [(name, run) for name in names for run in range(1, options.runs + 1)]
    while waiting:
        name, run = waiting[0]
        place = Path(tempfile.mkdtemp(prefix=f"{name}-{run}-", dir=folder))
        with (
            closing(QdrantCluster()) if name == "qdrant_node" else nullcontext(qdrant) as server,
            Deployment(kafka, redis, place, _ROLES, server) as deployment,
        ):
            for name, run in _choose_runs(waiting):
                waiting.remove((name, run))
                if not _strike_once(deployment, name, run, options):
                    wrong += 1
                    _say(f"the processes' logs are in {_keep_logs(place)}")
                    waiting = [later for later in waiting if later[0] != name]
                    break
    _say("something is wrong" if wrong else "nothing lost, nothing doubled, no gap, views equal to the log")
    return 1 if wrong else 0


def _choose_runs(waiting: list[tuple[str, int]]) -> list[tuple[str, int]]:
    """Return the runs for the next deployment. Network cuts share a deployment, because startup is as slow as a cut."""
    first = waiting[0][0]
    if first in NEEDS_NEW_LOG:
        return waiting[:1]
    if first in CUTS:
        return [(name, run) for name, run in waiting if name in CUTS.keys() - NEEDS_NEW_LOG][:_CUTS_PER_LOG]
    return [(name, run) for name, run in waiting if name == first]


def _strike_once(deployment: Deployment, name: str, run: int, options: argparse.Namespace) -> bool:
    """Run one scenario, print its result, and return whether it passed."""
    began = time.monotonic()
    try:
        with limit_time(options.seconds):
            still, rate, facts = strike(deployment, ACTS[name], options.rate)
        assert name not in {*CUTS, "qdrant_node"} or still <= RESUME_SECONDS, (
            f"work has resumed only after {still:.1f} s"
        )
    except (AssertionError, httpx.HTTPStatusError, TooSlow) as error:
        _say(f"{name} {run}/{options.runs}: WRONG: {error}")
        traceback.print_tb(error.__traceback__)
        return False
    _say(
        f"{name} {run}/{options.runs}: all moves again after {still:.1f} s, {rate:.0f} commands/s,"
        f" {facts} facts right, {time.monotonic() - began:.0f} s in all"
    )
    return True


@contextmanager
def limit_time(seconds: float):
    """Raise TooSlow in the main thread once the time is up, and again if the cleanup hangs too."""

    def interrupt(*_):
        message = f"it has not ended after {seconds} s"
        raise TooSlow(message)

    previous = signal.signal(signal.SIGALRM, interrupt)
    signal.setitimer(signal.ITIMER_REAL, seconds, _CLEANUP_SECONDS)
    try:
        yield
    finally:
        signal.setitimer(signal.ITIMER_REAL, 0)
        signal.signal(signal.SIGALRM, previous)


def _keep_logs(place: Path) -> Path:
    """Copy a deployment's log files to a folder that outlives the command, and return it."""
    kept = Path(tempfile.mkdtemp(prefix="mnemolog-kill-logs-"))
    for log in place.rglob("*.log"):
        shutil.copy(log, kept / "-".join(log.relative_to(place).parts))
    return kept


def _say(line: str) -> None:
    sys.stdout.write(line + "\n")
    sys.stdout.flush()


if __name__ == "__main__":
    sys.exit(main())

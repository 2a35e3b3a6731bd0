"""`make kill`: every process killed and cut off under load, many times (`python -m tests.support.killing --runs 10`).

Each run kills or cuts off one process, waits until the others have taken over, and judges the whole log and all views.
The load does not wait for the deployment, so choose a `--rate` that the machine can sustain, such as 100 on two cores.
"""

from __future__ import annotations

import argparse
import logging
import os
import shutil
import sys
import tempfile
import time
from contextlib import closing, nullcontext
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


def main() -> int:
    """Run the matrix; return the exit code."""
    logging.getLogger("aiokafka").setLevel(logging.CRITICAL)  # what it says of a broker that we kill is known
    parser = argparse.ArgumentParser(prog="make kill", description=__doc__)
    parser.add_argument("--runs", type=int, default=10, help="how often each process is killed")
    parser.add_argument("--rate", type=int, default=220, help="commands a second that are published meanwhile")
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
    for name in options.only or ACTS:
        needs_cluster = name == "qdrant_node"
        if needs_cluster and not os.environ.get(qdrants.BINARY):
            _say(f"{name} is left out: it needs {qdrants.BINARY}")
            continue

        runs = list(range(1, options.runs + 1))
        for together in [[run] for run in runs] if name in NEEDS_NEW_LOG else [runs]:
            place = folder / f"{name}-{together[0]}"
            place.mkdir()
            with (
                closing(QdrantCluster()) if needs_cluster else nullcontext(qdrant) as server,
                Deployment(kafka, redis, place, _ROLES, server) as deployment,
            ):
                is_right = all(_strike_once(deployment, name, run, options) for run in together)
            if not is_right:
                wrong += 1
                _say(f"the processes' logs are in {_keep_logs(place)}")
    _say("something is wrong" if wrong else "nothing lost, nothing doubled, no gap, views equal to the log")
    return 1 if wrong else 0


def _strike_once(deployment: Deployment, name: str, run: int, options: argparse.Namespace) -> bool:
    """Do one run and print its result; return whether all was right."""
    began = time.monotonic()
    try:
        still, rate, facts = strike(deployment, ACTS[name], options.rate)
        assert name not in {*CUTS, "qdrant_node"} or still <= RESUME_SECONDS, (
            f"work has resumed only after {still:.1f} s"
        )
    except (AssertionError, httpx.HTTPStatusError) as error:
        _say(f"{name} {run}/{options.runs}: WRONG: {error}")
        return False
    _say(
        f"{name} {run}/{options.runs}: all moves again after {still:.1f} s, {rate:.0f} commands/s,"
        f" {facts} facts right, {time.monotonic() - began:.0f} s in all"
    )
    return True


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

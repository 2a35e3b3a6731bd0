"""Measure the pipeline on Kafka, and print one table: `python -m bench.pipeline`. It starts Kafka and Redis (Linux).

The part `vectors` needs a Qdrant server in `MNEMOLOG_QDRANT`. bench/README.md has the method.
"""

from __future__ import annotations

import argparse
import os
import statistics
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from datetime import UTC, datetime
from pathlib import Path

from bench.peers import install_peers
from bench.pipeline import loads
from bench.pipeline.deployment import TENANT_NAME, Deployment, Schedule, System
from bench.pipeline.loads import BACKLOG, make_line, make_schedule, make_turn
from bench.tables import format_number, format_table
from deploy.stack import kafka
from mnemolog.domain.ports.storage import Embedder
from mnemolog.projections.vectors.message_feed import BATCH_MESSAGES
from mnemolog.providers.embedding_model import load_embedder
from mnemolog.settings.settings import Settings

PEER_PACKAGES = ("quixstreams==3.28.1", "redis[hiredis]")
_PARTS = ("turns", "peer", "vectors", "commands")
_TURN_RATES = (BACKLOG, 100, 50, 10, 5)  # High rates come first, to warm up the broker.
_PEER_RATES = (BACKLOG, 50, 5)
_PEER_COMMIT_MS = (10, 1_000)
"""The first interval gives quix-streams about the same latency as ours. The second favours throughput."""
_LINE_RATES = (BACKLOG, 20, 5)
_TIMED_LINES = 5
"""How many lines per second are timed. More polling would slow Qdrant down."""
_COMPUTED_RATE = 1_000
_WARM_UP_TURNS = 200
_REDIS_POLL_SECONDS, _QDRANT_POLL_SECONDS = 0.002, 0.1


class _Benchmark:
    """Runs one system at a time, and collects the table."""

    def __init__(self, options: argparse.Namespace, broker: kafka.Broker, folder: Path) -> None:
        self._options = options
        self._broker = broker
        self._folder = folder
        self._ours = System(options.release.resolve())
        self._rows = defaultdict[str, dict[int, str]](dict)

    def measure_turns(self) -> None:
        with self._deploy(self._ours) as deployment:
            for rate in _TURN_RATES:
                costs = loads.measure_cpu(deployment, self._make_turns(rate))
                total = sum(costs.values())
                self._put("**A turn**, CPU ms without Kafka", rate, total - costs["Kafka"])
                for stage, cost in costs.items():
                    self._put("Kafka, in addition" if stage == "Kafka" else stage, rate, cost)
                self._put("sequencer and projector together", rate, costs["sequencer"] + costs["projector"])

                cores = format_number(total * (rate or _COMPUTED_RATE) / 1_000)
                self._rows["cores, with Kafka"][rate] = (
                    cores if rate else f"{cores} for {_COMPUTED_RATE:,}/s (computed)"
                )
                if rate:
                    latencies = loads.measure_latency(deployment, self._make_turns(rate, 1), _REDIS_POLL_SECONDS)
                    self._put_latency("ms until readable", rate, latencies)

            self._put("peak MiB, sum of the workers", BACKLOG, sum(map(deployment.read_peak_mib, self._ours.roles)))

    def measure_peer(self) -> None:
        program = (str(install_peers(PEER_PACKAGES, "kafka-peers")), str(Path(__file__).with_name("peer.py")))
        for interval in _PEER_COMMIT_MS:
            self._measure_peer((*program, str(interval)), f"{interval:,} ms commits")

    def _measure_peer(self, worker: Sequence[str], label: str) -> None:
        with self._deploy(self._ours._replace(roles=("sequencer", "projector"), worker=worker)) as deployment:
            for rate in _PEER_RATES:
                costs = loads.measure_cpu(deployment, self._make_turns(rate))
                self._put(
                    f"**quix-streams with {label}**, CPU ms to sequence and project",
                    rate,
                    costs["sequencer"] + costs["projector"],
                )
                if rate:
                    latencies = loads.measure_latency(deployment, self._make_turns(rate, 1), _REDIS_POLL_SECONDS)
                    self._put_latency(f"ms until readable with {label}", rate, latencies)

    def measure_vectors(self) -> None:
        embedder = load_embedder(Settings(data=self._folder))
        roles = (*self._ours.roles, "vectors")
        system = self._ours._replace(roles=roles, partitions=4, qdrant=os.environ["MNEMOLOG_QDRANT"])
        with self._deploy(system) as deployment:
            for rate in _LINE_RATES:
                count = rate * self._options.seconds or self._options.backlog // 4
                schedule = make_schedule(make_line, count, rate)
                cost = loads.measure_cpu(deployment, schedule)["vectors"]
                self._put("**A chat line**, CPU ms of `vectors`", rate, cost)
                self._put("% of that in the bare model", rate, 100 * _measure_model(embedder, schedule) / cost)
                if rate:
                    schedule = make_schedule(make_line, count, rate, 1)
                    latencies = loads.measure_latency(deployment, schedule, _QDRANT_POLL_SECONDS, rate // _TIMED_LINES)
                    self._put_latency("ms until searchable", rate, latencies)

            self._put("peak MiB of `vectors`", BACKLOG, deployment.read_peak_mib("vectors"))

    def measure_commands(self) -> None:
        with ExitStack() as exits:
            deployment = Deployment(exits, self._ours, self._broker, self._folder)
            loads.measure_cpu(deployment, self._make_turns(BACKLOG))

            tenant = ("--tenant", TENANT_NAME)
            user, now = min(deployment.sent), datetime.now(UTC).isoformat()
            seconds = loads.measure_command(deployment, "audit", "replay", *tenant, "--user", user, "--as-of", now)
            self._put(f"**{self._options.backlog:,} stored turns**, CPU s of `audit replay`", BACKLOG, seconds)
            self._put("of a checked rebuild", BACKLOG, loads.measure_command(deployment, "projections", "rebuild"))

            deployment.run("retention", "set", *tenant, "--message-days", "0")
            self._put("of sweeping them all", BACKLOG, loads.measure_command(deployment, "retention", "sweep"))
            deployment.locate_views()
            deployment.wait_until(lambda: not deployment.count_arrived())

    def format(self) -> str:
        rates = [*sorted({rate for cells in self._rows.values() for rate in cells} - {BACKLOG}), BACKLOG]
        rows = [[title, *(cells.get(rate, "") for rate in rates)] for title, cells in self._rows.items()]
        return format_table(["Published", *(f"{rate}/s" if rate else "A backlog" for rate in rates)], rows)

    @contextmanager
    def _deploy(self, system: System) -> Iterator[Deployment]:
        with ExitStack() as exits:
            deployment = Deployment(exits, system, self._broker, self._folder)
            loads.measure_cpu(deployment, make_schedule(make_line, _WARM_UP_TURNS, BACKLOG))
            yield deployment

    def _make_turns(self, rate: int, seed: int = 0) -> Schedule:
        return make_schedule(make_turn, rate * self._options.seconds or self._options.backlog, rate, seed)

    def _put(self, title: str, rate: int, figure: float) -> None:
        self._rows[title][rate] = format_number(figure)

    def _put_latency(self, title: str, rate: int, latencies: Sequence[float]) -> None:
        median, tail = statistics.median(latencies), statistics.quantiles(latencies, n=100, method="inclusive")[-1]
        self._rows[f"{title}, median (p99)"][rate] = f"{format_number(median)} ({format_number(tail)})"


def _measure_model(embedder: Embedder, schedule: Schedule) -> float:
    """Return the model's CPU ms per text, using full batches."""
    texts = [message["text"] for _, turn in schedule for message in turn["messages"]]
    before = time.process_time()
    for start in range(0, len(texts), BATCH_MESSAGES):
        embedder.embed(texts[start : start + BATCH_MESSAGES])
    return (time.process_time() - before) * 1_000 / len(texts)


def _parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--only", nargs="+", choices=_PARTS, default=_PARTS, help="the parts to measure")
    parser.add_argument("--seconds", type=int, default=15, help="how long each rate is held")
    parser.add_argument("--backlog", type=int, default=4_000, metavar="TURNS")
    own_checkout = Path(__file__).parents[2]
    parser.add_argument("--release", type=Path, default=own_checkout, metavar="CHECKOUT", help="to measure instead")

    options = parser.parse_args()
    if "vectors" in options.only and not os.environ.get("MNEMOLOG_QDRANT"):
        parser.error("name a Qdrant server in MNEMOLOG_QDRANT, or add --only turns peer commands")
    return options


def main() -> None:
    """Start Kafka, measure and print."""
    options = _parse_options()
    kafka.JAVA_OPTIONS.append("-XX:TieredStopAtLevel=1")  # The full compiler would be busy for most of the run.
    with ExitStack() as exits:
        folder = Path(exits.enter_context(tempfile.TemporaryDirectory(prefix="mnemolog-bench-")))
        broker = kafka.Broker(folder / "kafka")
        exits.callback(broker.kill)
        broker.start()

        benchmark = _Benchmark(options, broker, folder)
        for part in options.only:
            getattr(benchmark, f"measure_{part}")()
        sys.stdout.write(benchmark.format())


if __name__ == "__main__":
    main()

"""Measure a sequencer's cost as history grows: `python -m bench.kafka_events`. Starts Kafka and Redis (Linux).

`writes` counts the bytes that a sequencer with existing history writes. `takeover` compares a standby's takeover after
a short and a long history. See bench/README.md for the methods.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import os
import random
import re
import subprocess
import sys
import tempfile
import time
import uuid
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

import httpx
from confluent_kafka import OFFSET_BEGINNING, Consumer, Producer, TopicPartition

from bench.rounds import Cost, read_cpu_seconds, run_rounds
from bench.tables import format_table
from deploy.stack.kafka import Broker, free_port
from deploy.stack.redis import Redis
from mnemolog.cli import topics
from mnemolog.domain.aggregates.message import AddMessage
from mnemolog.domain.codec import command_headers, command_value
from mnemolog.domain.values.ids import slot_of
from mnemolog.domain.values.records import CONTROL_KEY
from mnemolog.domain.values.topics import COMMANDS, FACTS
from mnemolog.settings.settings import Settings

_ROOT = Path(__file__).resolve().parents[1]
_TENANT, _AGENT = "acme", "assistant"
_METRICS_TOKEN = uuid.uuid4().hex
_PEOPLE = 20_000
_FEW_MESSAGES = 100
_PUBLISHED_AT_ONCE = 20_000
_TIMEOUT_SECONDS, _PAUSE_SECONDS = 900.0, 0.2


@dataclass
class Servers:
    """Kafka and Redis, and a folder for the workers."""

    kafka: str
    redis_url: str
    folder: Path


class Worker(NamedTuple):
    """A worker process and its metrics port."""

    process: subprocess.Popen[bytes]
    port: int

    def read_proc(self, file: str, name: str) -> int:
        """Read one of the process's `/proc` values."""
        lines = Path(f"/proc/{self.process.pid}/{file}").read_text().splitlines()
        return next(int(line.split()[1]) for line in lines if line.startswith(name))

    def read_cpu_ms(self) -> float:
        """Return the process's CPU time."""
        return read_cpu_seconds(self.process.pid) * 1_000

    def count_ready_standbys(self) -> int:
        """Count the partitions for which it is a caught-up standby."""
        headers = {"authorization": f"Bearer {_METRICS_TOKEN}"}
        try:
            metrics = httpx.get(f"http://127.0.0.1:{self.port}/metrics", headers=headers, trust_env=False)
        except httpx.TransportError:
            return 0
        return len(re.findall(r"^mnemolog_standby_ready\S* 1", metrics.raise_for_status().text, re.MULTILINE))


class Deployment:
    """A fresh set of topics for one checkout's workers."""

    def __init__(self, servers: Servers, checkout: Path, partitions: int) -> None:
        self._servers, self._checkout, self._partitions = servers, checkout, partitions
        self._prefix = f"{uuid.uuid4().hex[:8]}."
        self.folder = servers.folder / self._prefix
        self.folder.mkdir()
        settings = Settings(kafka=servers.kafka, topic_prefix=self._prefix, partitions=partitions)
        asyncio.run(topics.run(settings, argparse.Namespace(verb="create", replication=0, min_insync=0), len))
        self._facts = Consumer({"bootstrap.servers": servers.kafka, "group.id": "bench", "enable.auto.commit": False})
        self._facts.assign([TopicPartition(self._prefix + FACTS, n, OFFSET_BEGINNING) for n in range(partitions)])
        self._fact_count = 0
        self._random = random.Random(0)  # Every run gets the same commands.

    def close(self) -> None:
        """Close the consumer."""
        self._facts.close()

    def publish(self, count: int) -> None:
        """Publish messages of 100 characters, each for a random person."""
        producer = Producer({"bootstrap.servers": self._servers.kafka})
        for nth in range(count):
            person = f"user-{self._random.randrange(_PEOPLE)}"
            target = {"agent": _AGENT, "invoker": person, "group": "chat"}
            part = {"role": "USER", "content": self._random.randbytes(50).hex()}
            identifier = str(uuid.UUID(bytes=self._random.randbytes(16)))
            headers: Any = command_headers(identifier, AddMessage.TYPE, _TENANT, "agent/planner")
            value = command_value(self._random.randbytes(32), target, [part])
            slot = slot_of(_TENANT, _AGENT, person)
            producer.produce(self._prefix + COMMANDS, value, str(slot), slot % self._partitions, headers=headers)
            if nth % _PUBLISHED_AT_ONCE == 0:
                producer.flush()
        producer.flush()

    def count_facts(self) -> int:
        """Return how many facts are committed."""
        while records := self._facts.consume(10_000, 0):
            self._fact_count += sum(not record.error() and record.key() != CONTROL_KEY.encode() for record in records)
        return self._fact_count

    @contextmanager
    def run_worker(self, role: str) -> Iterator[Worker]:
        """Run a role in a new folder, and stop it with SIGTERM."""
        port = free_port()
        settings = {
            "RUNTIME": "kafka",
            "KAFKA": self._servers.kafka,
            "REDIS": self._servers.redis_url,
            "TOPIC_PREFIX": self._prefix,
            "PARTITIONS": self._partitions,
            "DATA": self.folder / f"{role}-{port}",
            "HEALTH_PORT": port,
            "METRICS_TOKEN": _METRICS_TOKEN,
        }
        environment = {name: value for name, value in os.environ.items() if not name.startswith("MNEMOLOG_")}
        environment |= {f"MNEMOLOG_{name}": str(value) for name, value in settings.items()}
        environment["PYTHONPATH"] = str(self._checkout)
        with (self.folder / "log").open("ab") as log:
            command = [sys.executable, "-m", "mnemolog.runtime.cli", "worker", role]
            process = subprocess.Popen(command, cwd=self.folder, env=environment, stdout=log, stderr=log)  # noqa: S603 -- our own
        try:
            yield Worker(process, port)
        finally:
            process.terminate()
            process.wait()

    def wait_for(self, worker: Worker, count_done: Callable[[], int], count: int) -> None:
        """Wait until `count_done` reaches `count`. Raises RuntimeError."""
        deadline = time.monotonic() + _TIMEOUT_SECONDS
        while count_done() < count:
            if worker.process.poll() is not None or time.monotonic() > deadline:
                message = f"a worker has not finished:\n{(self.folder / 'log').read_text()}"
                raise RuntimeError(message)
            time.sleep(_PAUSE_SECONDS)


def count_writes(servers: Servers, options: argparse.Namespace) -> str:
    """Measure what a single-partition sequencer with existing history writes and stores."""
    total = options.history + options.messages
    with closing(Deployment(servers, options.release.resolve(), 1)) as deployment:
        with deployment.run_worker("sequencer") as worker:
            deployment.publish(options.history)
            deployment.wait_for(worker, deployment.count_facts, options.history)
            before = worker.read_proc("io", "wchar")
            deployment.publish(options.messages)
            deployment.wait_for(worker, deployment.count_facts, total)
            written_bytes = worker.read_proc("io", "wchar") - before
            peak_kib = worker.read_proc("status", "VmHWM")
        snapshot_bytes = sum(file.stat().st_size for file in deployment.folder.rglob("*.db"))
    figures = {
        "bytes written for a message": written_bytes // options.messages,
        "bytes of the snapshot for a message": snapshot_bytes // total,
        "MiB of memory at most": peak_kib >> 10,
    }
    return json.dumps(figures, indent=2) + "\n"


def _time_takeover(servers: Servers, options: argparse.Namespace, history: int, round_: int) -> Cost:
    """Kill the owner, and measure the standby's CPU time and the delay until the next fact. Round 0 is a warm-up."""
    history = history if round_ else _FEW_MESSAGES
    with (
        closing(Deployment(servers, options.release.resolve(), 1)) as deployment,
        deployment.run_worker("sequencer") as owner,
    ):
        deployment.publish(1)
        deployment.wait_for(owner, deployment.count_facts, 1)
        with deployment.run_worker("sequencer") as standby:
            deployment.wait_for(standby, standby.count_ready_standbys, 1)
            deployment.publish(history - 1)
            deployment.wait_for(owner, deployment.count_facts, history)
            time.sleep(options.pause)
            cpu_ms, killed_at = standby.read_cpu_ms(), time.monotonic()
            owner.process.kill()
            deployment.publish(1)
            deployment.wait_for(standby, deployment.count_facts, history + 1)
            return {"cpu": standby.read_cpu_ms() - cpu_ms, "seconds": time.monotonic() - killed_at}


def compare_takeovers(servers: Servers, options: argparse.Namespace) -> str:
    """Return a table of takeover costs by history size."""
    turns = {f"{history:,}": partial(_time_takeover, servers, options, history) for history in options.histories}
    rows = [
        [name, f"{cost['cpu']:.0f}", f"{cost.get('cpu ratio', 1):.2f}", f"{cost['seconds']:.1f}"]
        for name, cost in run_rounds(turns, options.rounds, next(iter(turns))).items()
    ]
    return format_table(["Facts", "CPU ms of the standby", "Ratio", "Seconds without writes"], rows)


def _parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    verbs = parser.add_subparsers(required=True)
    writes, takeover = map(verbs.add_parser, ("writes", "takeover"))
    writes.set_defaults(measure=count_writes)
    writes.add_argument("--history", type=int, default=320_000, help="messages before those that are measured")
    writes.add_argument("--messages", type=int, default=80_000, help="enough for several saves")
    takeover.set_defaults(measure=compare_takeovers)
    takeover.add_argument("--histories", type=int, nargs="+", default=[40_000, 320_000], metavar="FACTS")
    takeover.add_argument("--pause", type=float, default=15, help="seconds between the last write and the kill")
    takeover.add_argument("--rounds", type=int, default=3)
    for verb in (writes, takeover):
        verb.add_argument("--release", type=Path, default=_ROOT, metavar="CHECKOUT", help="to measure instead")
    return parser.parse_args()


def main() -> None:
    """Start the servers, measure and print."""
    options = _parse_options()
    with ExitStack() as exits:
        folder = Path(exits.enter_context(tempfile.TemporaryDirectory()))
        broker, store = Broker(folder / "kafka"), Redis(folder / "redis")
        for server in (broker, store):
            exits.callback(server.stop)
            server.start()
        sys.stdout.write(options.measure(Servers(broker.servers, store.url, folder), options))


if __name__ == "__main__":
    main()

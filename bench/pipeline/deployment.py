"""Run and monitor one system's topics, Redis, publisher and workers (Linux)."""

from __future__ import annotations

import json
import os
import subprocess
import sys
import time
import uuid
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any, NamedTuple, cast

import httpx
import redis
from confluent_kafka import Producer

from bench.rounds import read_cpu_seconds
from deploy.stack.kafka import Broker
from deploy.stack.redis import Redis
from mnemolog.domain.ports.storage import Scope
from mnemolog.domain.values.schema import DEFAULT_AGENT
from mnemolog.domain.values.topics import COMMANDS, INBOX
from mnemolog.projections.vectors.points import OWNER, TENANT, owner
from mnemolog.projections.views import keys

TENANT_NAME = "acme"
_ALL_MESSAGES = keys.index("messages", TENANT_NAME)
_MNEMOLOG = (sys.executable, "-m", "mnemolog.runtime.cli")
_TIMEOUT_SECONDS, _POLL_SECONDS = 900.0, 0.2
_COUNT_MEMBERS = "local n = 0 for _, p in ipairs(KEYS) do n = n + redis.call('ZCARD', p .. ARGV[1]) end return n"

Turn = Mapping[str, Any]
Schedule = Sequence[tuple[float, Turn]]
"""Turns, each with its delay in seconds after the previous one."""


class System(NamedTuple):
    """The system under test. `worker` is a command that takes a role as its last argument."""

    checkout: Path
    roles: Sequence[str] = ("router", "sequencer", "projector")
    worker: Sequence[str] = (*_MNEMOLOG, "worker")
    partitions: int = 8
    qdrant: str = ""


class Deployment:
    """A running system. `exits` stops it."""

    def __init__(self, exits: ExitStack, system: System, broker: Broker, folder: Path) -> None:
        self.system = system
        self.sent = Counter[str]()
        self._kafka = broker.servers
        self._prefix = f"bench-{uuid.uuid4().hex[:8]}."
        self._folder = folder / self._prefix
        self._index_prefixes: list[bytes] = []

        store = Redis(self._folder / "redis")
        exits.callback(store.stop)
        store.start()
        self._redis: Any = exits.enter_context(redis.Redis.from_url(store.url, protocol=2))
        self._qdrant = exits.enter_context(httpx.Client(base_url=system.qdrant, timeout=60, trust_env=False))
        self._collection = ""
        exits.callback(self._drop_collection)

        self._environment = self._make_environment(store.url)
        self._log = exits.enter_context((self._folder / "log").open("a"))
        self.run("topics", "create")

        self.workers = {role: exits.enter_context(self._start(*system.worker, role)) for role in system.roles}
        for worker in self.workers.values():
            exits.callback(worker.terminate)
        self._pids = {role: worker.pid for role, worker in self.workers.items()}
        self._pids |= {"Redis": self._redis.info("server")["process_id"], "Kafka": cast("int", broker.pid)}

        self._topic = INBOX if "router" in system.roles else COMMANDS
        command = [sys.executable, str(Path(__file__).with_name("publisher.py"))]
        command += ["--inbox"] if self._topic == INBOX else []
        self._publisher: Any = exits.enter_context(self._start(*command, pipe=subprocess.PIPE))

    def run(self, *arguments: str) -> float:
        """Run a mnemolog command, and return its CPU seconds. Raises RuntimeError."""
        before = os.times()
        if self._start(*_MNEMOLOG, *arguments).wait():
            raise self._make_error(" ".join(arguments))
        after = os.times()
        return after.children_user + after.children_system - before.children_user - before.children_system

    def publish(self, schedule: Schedule) -> None:
        """Start publishing turns. Call `wait_published` next."""
        for _, turn in schedule:
            self.sent[turn["user"]] += len(turn["messages"])
        print(json.dumps(schedule), file=self._publisher.stdin, flush=True)

    def wait_published(self) -> tuple[float, list[float]]:
        """Return the publisher's CPU seconds, and the monotonic time of each `publish`."""
        seconds, times = json.loads(self._publisher.stdout.readline())
        return seconds, times

    @contextmanager
    def hold_back(self) -> Iterator[None]:
        """Hold back records with an open transaction, so that the workers receive them all at once."""
        options: Any = {"transactional.id": self._prefix, "transaction.timeout.ms": 600_000, "log_level": 3}
        producer = Producer({"bootstrap.servers": self._kafka, **options})
        producer.init_transactions()
        producer.begin_transaction()
        for partition in range(self.system.partitions):
            producer.produce(self._prefix + self._topic, b"", partition=partition)
        producer.flush()
        yield
        producer.abort_transaction()

    def count_arrived(self, user: str = "") -> int:
        """Count one user's or all messages that have reached Qdrant, or Redis if there is no Qdrant."""
        return self._count_points(user) if self.system.qdrant else self._count_rows(user)

    def wait_until(self, is_done: Callable[[], bool], poll_seconds: float = _POLL_SECONDS) -> None:
        """Poll a condition. Raises RuntimeError on timeout, or if a worker has exited."""
        deadline = time.monotonic() + _TIMEOUT_SECONDS
        while not is_done():
            if time.monotonic() > deadline or any(worker.poll() is not None for worker in self.workers.values()):
                raise self._make_error(" or ".join(self.workers))
            time.sleep(poll_seconds)

    def read_cpu(self) -> dict[str, float]:
        """Return the CPU seconds of each worker and server."""
        return {name: read_cpu_seconds(pid) for name, pid in self._pids.items()}

    def read_peak_mib(self, role: str) -> float:
        """Return a worker's peak memory usage."""
        status = Path(f"/proc/{self._pids[role]}/status").read_text("ascii")
        return int(status.partition("VmHWM:")[2].split()[0]) / 1_024

    def locate_views(self) -> None:
        """Look up the partitions' keys in Redis. A rebuild changes them."""
        names = self._redis.keys("*:i:" + _ALL_MESSAGES.replace("[", r"\["))
        self._index_prefixes = [name.removesuffix(_ALL_MESSAGES.encode()) for name in names]

    def _count_rows(self, user: str) -> int:
        # KEYS is costly, so it is used only until the first turns have reached all partitions.
        if len(self._index_prefixes) < (self.system.partitions if self._topic == INBOX else 1):
            self.locate_views()

        index = keys.by_invoker("messages", TENANT_NAME, user) if user else _ALL_MESSAGES
        return int(self._redis.eval(_COUNT_MEMBERS, len(self._index_prefixes), *self._index_prefixes, index))

    def _count_points(self, user: str) -> int:
        if not self._collection:
            names = [entry["name"] for entry in self._qdrant.get("/collections").json()["result"]["collections"]]
            self._collection = next((name for name in names if name.startswith(self._prefix)), "")
            return 0

        scope = Scope(TENANT_NAME, DEFAULT_AGENT, user)
        field, value = (OWNER, owner(scope, "message")) if user else (TENANT, TENANT_NAME)
        query = {"filter": {"must": [{"key": field, "match": {"value": value}}]}, "exact": True}
        response = self._qdrant.post(f"/collections/{self._collection}/points/count", json=query)
        return int(response.json()["result"]["count"]) if response.is_success else 0

    def _drop_collection(self) -> None:
        if self._collection:
            self._qdrant.delete(f"/collections/{self._collection}")

    def _make_environment(self, redis_url: str) -> dict[str, str]:
        settings = {
            "RUNTIME": "kafka",
            "KAFKA": self._kafka,
            "REDIS": redis_url,
            "QDRANT": self.system.qdrant,
            "TOPIC_PREFIX": self._prefix,
            "PARTITIONS": str(self.system.partitions),
            "HEALTH_PORT": "0",
        }
        environment = {name: value for name, value in os.environ.items() if not name.startswith("MNEMOLOG_")}
        environment |= {f"MNEMOLOG_{name}": value for name, value in settings.items() if value}
        return environment | {"PYTHONPATH": str(self.system.checkout)}

    def _start(self, *command: str, pipe: int | None = None) -> subprocess.Popen[str]:
        streams: Any = {"stdin": pipe, "stdout": pipe or self._log, "stderr": self._log}
        return subprocess.Popen(command, cwd=self._folder, env=self._environment, text=True, **streams)  # noqa: S603 -- our own

    def _make_error(self, what: str) -> RuntimeError:
        return RuntimeError(f"{what} has failed:\n{(self._folder / 'log').read_text()[-3_000:]}")

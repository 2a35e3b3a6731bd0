"""Set up the compared systems for Python, HTTP, the shell and Kafka. Stores are filled once, and then reused."""

from __future__ import annotations

import json
import tempfile
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack
from functools import partial
from itertools import islice
from pathlib import Path
from typing import Any, NamedTuple

import redis

from bench.events.sides import Program, Shell, Side, make_environment, run_command
from bench.events.tasks import FILL
from bench.events.traces import USERS
from bench.events.workload import Workload
from bench.kafka_size import wait_until
from bench.peers import install_peers
from deploy.stack.kafka import Broker
from deploy.stack.redis import Redis
from mnemolog import Memory, Publisher, SessionEvent
from mnemolog.process.server_process import ServerProcess
from mnemolog.producers import Receipt
from tests.support.killing.processes import Node

PEER = "eventsourcing"
PEER_PACKAGES, PEER_FOLDER = ("eventsourcing==9.5.6",), "peers-events"
_TENANT = "reads"
_PATIENCE, _RUNS_IN_FLIGHT = 900, 200


class Setup(NamedTuple):
    """What to compare. `checkouts` has the folder of each version of mnemolog, by name."""

    workload: Workload
    checkouts: Mapping[str, Path]
    partitions: int
    for_writing: bool
    """If set, each system gets an empty store, so that the writes don't change the stores that are reused."""


def open_python(exits: ExitStack, setup: Setup) -> dict[str, Side]:
    """Open a data folder with each version, and a database with the peer."""
    workload = setup.workload
    sides: dict[str, Side] = {
        name: Program(exits, workload, checkout, [_prepare_folder(exits, setup, name)])
        for name, checkout in setup.checkouts.items()
    }
    open_peer = partial(Program, workload=workload, checkout=None, python=install_peers(PEER_PACKAGES, PEER_FOLDER))
    path = _prepare_store(exits, setup, PEER, lambda stack, path: open_peer(stack, place=[path]))
    return sides | {PEER: open_peer(exits, place=[path])}


def open_http(exits: ExitStack, setup: Setup) -> dict[str, Side]:
    """Serve a data folder with each version."""
    sides: dict[str, Side] = {}
    for name, checkout in setup.checkouts.items():
        server = _start_server(exits, _prepare_folder(exits, setup, name), make_environment(checkout), "--no-auth")
        sides[name] = Program(exits, setup.workload, checkout, [server.url], pids=[server.pid])
    return sides


def open_shell(exits: ExitStack, setup: Setup) -> dict[str, Side]:
    """Run each version's commands on a data folder."""
    folders = {name: _prepare_folder(exits, setup, name) for name in setup.checkouts}
    return {name: Shell(setup.workload, checkout, folders[name]) for name, checkout in setup.checkouts.items()}


def open_kafka(exits: ExitStack, setup: Setup) -> dict[str, Side]:
    """Run a gateway for each version.

    Workers are stopped once the events are written, so that their idle polling is not measured.
    """
    broker = start_broker(exits, setup)
    sides: dict[str, Side] = {}
    for name in setup.checkouts:
        deployment = Deployment(exits, setup, name, broker)
        pids = [deployment.gateway.pid, deployment.redis.info()["process_id"], broker.pid]
        if setup.for_writing:
            pids += deployment.start_workers(exits)
        token = deployment.create_token("writes") if setup.for_writing else deployment.token
        sides[name] = Program(exits, setup.workload, setup.checkouts[name], [deployment.gateway.url, token], pids=pids)
    return sides


def start_broker(exits: ExitStack, setup: Setup) -> Broker:
    """Start the broker that all deployments share."""
    broker = Broker(setup.workload.folder / "kafka")
    exits.callback(broker.stop)
    broker.start()
    return broker


class Deployment:
    """One version's topics, Redis and gateway, filled with the workload's events. `token` can read them."""

    def __init__(self, exits: ExitStack, setup: Setup, name: str, broker: Broker) -> None:
        self._folder = setup.workload.folder / f"{name}-{setup.partitions}"
        views = Redis(self._folder / "redis")
        exits.callback(views.stop)
        views.start()
        self.redis: Any = exits.enter_context(redis.Redis.from_url(views.url, socket_timeout=_PATIENCE))
        wait_until(lambda: not self.redis.info()["loading"])

        prefix = f"{self._folder.name}."
        settings = {"runtime": "kafka", "kafka": broker.servers, "redis": views.url, "partitions": setup.partitions}
        settings |= {
            "topic_prefix": prefix,
            "token_key": "5e" * 32,
            "tenant_rate": 0,
        }
        self._environment = make_environment(setup.checkouts[name], settings)
        saved_token = self._folder / "token"
        if not saved_token.exists():
            run_command(self._environment, "topics", "create")
            with ExitStack() as filling:
                self.start_workers(filling)
                token = self.create_token(_TENANT)
                receipts = _publish(setup.workload, broker, prefix)
                with Memory(self._start_gateway(filling).url, token=token, patience=_PATIENCE) as memory:
                    memory.wait_visible(*receipts)
            saved_token.write_text(token, "ascii")
        self.token = saved_token.read_text("ascii")
        self.gateway = self._start_gateway(exits)

    def start_workers(self, exits: ExitStack) -> list[int]:
        """Start a sequencer and a projector, and return their process ids."""
        workers = [Node(role, self._folder / role, self._environment) for role in ("sequencer", "projector")]
        for worker in workers:
            worker.start()
            exits.callback(worker.stop)
        wait_until(lambda: all(worker.has_share() for worker in workers))
        return [worker.pid for worker in workers]

    def create_token(self, tenant: str) -> str:
        """Return a new token that may write, query and audit. This needs the workers."""
        options = ("--tenant", tenant, "--role", "program", "--role", "auditor", "--json")
        return str(json.loads(run_command(self._environment, "tokens", "create", *options))["token"])

    def compare_bytes(self) -> float:
        """Return the bytes that Redis sends for one query for all events, relative to reading them user by user."""

        def measure(users: Sequence[str | None]) -> tuple[int, int]:
            before = self.redis.info()["total_net_output_bytes"]
            count = sum(len(memory.events(user=user)) for user in users)
            return count, self.redis.info()["total_net_output_bytes"] - before

        with Memory(self.gateway.url, token=self.token, patience=_PATIENCE) as memory:
            (count, together), (same_count, apart) = measure([None]), measure([f"user-{n}" for n in range(USERS)])
        assert count == same_count
        return together / apart

    def _start_gateway(self, exits: ExitStack) -> ServerProcess:
        return _start_server(exits, self._folder / "gateway", self._environment)


def _publish(workload: Workload, broker: Broker, prefix: str) -> list[Receipt]:
    """Publish all runs, and wait for their outcomes."""
    receipts: list[Receipt] = []
    runs = workload.read_runs()
    with Publisher(broker.servers, tenant=_TENANT, actor="agent/bench", topic_prefix=prefix, inbox=False) as publisher:
        while batch := [
            publisher.publish([SessionEvent(user=user, session=name, **event) for event in events])
            for user, name, events in islice(runs, _RUNS_IN_FLIGHT)
        ]:
            publisher.outcomes(batch, _PATIENCE)
            receipts += batch
    return receipts


def _start_server(exits: ExitStack, folder: Path, environment: Mapping[str, str], *options: str) -> ServerProcess:
    server = ServerProcess(folder, *options, environment=environment)
    exits.callback(server.stop)
    return server.wait_ready(_PATIENCE)


def _prepare_folder(exits: ExitStack, setup: Setup, name: str) -> Path:
    def open_folder(stack: ExitStack, path: Path) -> Program:
        return Program(stack, setup.workload, setup.checkouts[name], [path])

    return _prepare_store(exits, setup, name, open_folder)


def _prepare_store(exits: ExitStack, setup: Setup, name: str, open_store: Callable[[ExitStack, Path], Program]) -> Path:
    """Return the path of a store. If an interrupted run left it half full, its queries give wrong answers."""
    if setup.for_writing:
        return Path(exits.enter_context(tempfile.TemporaryDirectory(dir=setup.workload.folder)), name)
    path = setup.workload.folder / name
    if not path.exists():
        with ExitStack() as filling:
            open_store(filling, path).run(FILL)
    return path


WAYS = {"python": open_python, "http": open_http, "shell": open_shell, "kafka": open_kafka}

"""Worker processes and gateways on a real Kafka and Redis, each of which can be killed, frozen and started again."""

from __future__ import annotations

import contextlib
import os
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Self

import httpx

from deploy.stack.kafka import free_port
from mnemolog.process.server_process import ServerProcess
from mnemolog.workers.log.kafka.cluster import Cluster
from tests.support.brokers import Kafka
from tests.support.network import NetworkPath
from tests.support.qdrants import QdrantServer
from tests.support.redis_servers import RedisServer
from tests.support.waiting import until

TIMEOUT = 90.0
METRICS_TOKEN = "figures"
_LOOK = 0.05
_HTTP = httpx.Client(trust_env=False, verify=False)  # noqa: S501 -- our own local HTTP endpoints
"""Shared, because each new client would load all certificates, which costs more than the request."""


class Node:
    """One worker process with one role, and its health endpoint."""

    def __init__(self, role: str, folder: Path, environment: dict[str, str]) -> None:
        self.role = role
        self._folder = folder
        self.environment = environment
        self._port = 0
        self._process: subprocess.Popen[bytes] | None = None

    def start(self) -> None:
        """Start the process, reusing its previous folder."""
        self._port = free_port()
        environment = self.environment | {"MNEMOLOG_HEALTH_PORT": str(self._port)}
        with self._folder.with_suffix(".log").open("ab") as log:
            command = [sys.executable, "-m", "mnemolog.runtime.cli", "worker", self.role, "--data", str(self._folder)]
            self._process = subprocess.Popen(command, env=environment, stdout=log, stderr=log)

    def kill(self) -> None:
        """Kill it with -9."""
        self._running().kill()
        self._running().wait()

    def freeze(self) -> None:
        """Pause the process with SIGSTOP."""
        self._running().send_signal(signal.SIGSTOP)

    def wake(self) -> None:
        """Resume the paused process."""
        self._running().send_signal(signal.SIGCONT)

    def stop(self) -> int:
        self.terminate()
        return self.wait()

    def terminate(self) -> None:
        """Send SIGTERM without waiting."""
        self._running().terminate()

    def wait(self) -> int:
        """Wait for the process to exit, and return its exit code."""
        return self._running().wait()

    def _running(self) -> subprocess.Popen[bytes]:
        assert self._process is not None, "it was never started"
        return self._process

    @property
    def pid(self) -> int:
        return self._running().pid

    @property
    def url(self) -> str:
        return f"http://127.0.0.1:{self._port}"

    @property
    def runs(self) -> bool:
        """Whether the process is running."""
        return self._process is not None and self._process.poll() is None

    def partitions(self) -> dict[int, str] | None:
        """Return the state of each assigned partition, or None if the process is unresponsive or has no assignment."""
        try:
            page = _HTTP.get(f"{self.url}/health/ready", timeout=5).json()
        except httpx.HTTPError:
            return None
        share = page[self.role]
        return {int(number): how for number, how in share.items()} if isinstance(share, dict) else None

    def has_share(self) -> bool:
        """Return whether every role of this process has partitions to work on."""
        try:
            page = _HTTP.get(f"{self.url}/health/ready", timeout=60)
        except httpx.HTTPError:
            return False
        return page.is_success and all(page.json().values())

    def metrics(self) -> str:
        """Return its metrics."""
        headers = {"authorization": f"Bearer {METRICS_TOKEN}"}
        return _HTTP.get(f"{self.url}/metrics", headers=headers, timeout=10).text

    def read_log(self) -> str:
        return self._folder.with_suffix(".log").read_text()

    def live(self) -> bool:
        """Return whether the process passes its liveness check."""
        with contextlib.suppress(httpx.HTTPError):
            return _HTTP.get(f"{self.url}/health/live", timeout=5).is_success
        return False


class Deployment:
    """Two processes of each role, and two gateways."""

    def __init__(
        self,
        kafka: Kafka,
        redis: RedisServer,
        folder: Path,
        roles: tuple[str, ...],
        qdrant: QdrantServer | None = None,
        **more: str,
    ) -> None:
        """Configure the servers, folder, roles and extra variables. With Qdrant, the `vectors` role is added."""
        self.kafka = kafka
        self.redis = redis
        self.qdrant = qdrant
        self.cluster: Cluster = kafka.topics(4)
        self.app = f"{self.cluster.prefix}mnemolog"
        self._folder = folder
        settings = {
            "runtime": "kafka",
            "kafka": self.cluster.servers,
            "partitions": str(self.cluster.partitions),
            "topic_prefix": self.cluster.prefix,
            "redis": redis.url,
            "token_key": "5e" * 32,
            "model": "hashing",
            "qdrant": qdrant.url if qdrant else "",
            "metrics_token": METRICS_TOKEN,
            **more,
        }
        inherited = {name: value for name, value in os.environ.items() if not name.startswith("MNEMOLOG_")}
        self.environment = inherited | {f"MNEMOLOG_{name.upper()}": value for name, value in settings.items()}
        roles = (*roles, "vectors") if qdrant else roles
        self.nodes = [Node(role, folder / f"{role}-{n}", self.environment) for role in roles for n in range(2)]
        self.gateways: list[ServerProcess] = []
        self._others: list[Node] = []
        self._paths: dict[tuple[object, str], NetworkPath] = {}

    def __enter__(self) -> Self:
        """Start all processes and wait until they are ready."""
        try:
            for node in self.nodes:
                node.start()
            for number in range(2):
                (self._folder / f"gateway-{number}").mkdir()
                self.gateways.append(self._gateway(number))
            self.settle()
            for gateway in self.gateways:
                gateway.wait_ready(TIMEOUT)
        except BaseException:  # Ctrl-C or a timeout during startup would otherwise leave the workers running.
            self.__exit__()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        for gateway in self.gateways:
            gateway.stop()
        running = [node for node in self.nodes + self._others if node.runs]
        for node in running:
            node.terminate()
        for node in running:
            node.wait()
        for path in self._paths.values():
            path.close()

    def _gateway(self, number: int) -> ServerProcess:
        environment = self.environment | self._name_paths(number)
        return ServerProcess(self._folder / f"gateway-{number}" / "data", "--no-auth", environment=environment)

    def reroute(self, node: Node, server: str) -> NetworkPath:
        """Route a worker's "kafka", "redis" or "qdrant" traffic through its own proxy, restarting it if needed."""
        if self._add_path(node, server):
            if node.runs:
                node.stop()
            node.environment = node.environment | self._name_paths(node)
            node.start()
        return self._paths[node, server]

    def reroute_gateway(self, server: str) -> NetworkPath:
        """Route the first gateway's traffic to a server through its own proxy."""
        if self._add_path(0, server):
            self.renew_gateway(0)
        return self._paths[0, server]

    def _add_path(self, owner: object, server: str) -> bool:
        if (owner, server) in self._paths:
            return False
        self._paths[owner, server] = NetworkPath(self.environment[f"MNEMOLOG_{server.upper()}"])
        return True

    def _name_paths(self, owner: object) -> dict[str, str]:
        return {f"MNEMOLOG_{server.upper()}": path.url for (one, server), path in self._paths.items() if one == owner}

    def replace_gateway(self, number: int) -> None:
        """Kill a gateway with SIGKILL and start a replacement."""
        self.gateways[number].kill()
        self.gateways[number] = self._gateway(number)
        self.gateways[number].wait_ready(TIMEOUT)

    def renew_gateway(self, number: int) -> tuple[int, float]:
        """Stop a gateway and start another. Return the exit code and the shutdown time."""
        began = time.monotonic()
        code = self.gateways[number].stop()
        seconds = time.monotonic() - began
        self.gateways[number] = self._gateway(number)
        self.gateways[number].wait_ready(TIMEOUT)
        return code, seconds

    def another(self, role: str, **settings: str) -> Node:
        """Return an unstarted process for a role without partitions."""
        more = {
            "MNEMOLOG_AUDIT_KEY": str(self._folder / "audit.key"),
            "MNEMOLOG_AUDIT_HEADS": str(self._folder / "heads"),
            **{f"MNEMOLOG_{name.upper()}": value for name, value in settings.items()},
        }
        self._others.append(Node(role, self._folder / f"other-{role}-{len(self._others)}", self.environment | more))
        return self._others[-1]

    @contextlib.contextmanager
    def run_another(self, role: str, server: str, **settings: str) -> Iterator[tuple[Node, NetworkPath]]:
        """Run a process for a role without partitions during the block, with its own proxy to a server."""
        node = self.another(role, **settings)
        try:
            yield node, self.reroute(node, server)
        finally:
            node.stop()

    def heads(self) -> int:
        """Return the number of signed head files."""
        return sum(path.is_file() for path in (self._folder / "heads").rglob("*"))

    def holder(self, role: str) -> Node:
        """Return the node of a role that has the most partitions."""
        return max((node for node in self.nodes if node.role == role), key=lambda node: len(node.partitions() or ()))

    def settle(self) -> None:
        """Wait until each role's partitions are shared between its two processes, and all are working."""
        roles = {node.role for node in self.nodes}
        until(
            lambda: all(self.is_settled(role) for role in roles),
            _LOOK,
            timeout=TIMEOUT,
            explain=lambda: [(node.role, node.partitions()) for node in self.nodes],
        )

    def is_settled(self, role: str) -> bool:
        """Return whether a role's partition assignment has settled."""
        shares = [node.partitions() for node in self.nodes if node.role == role]
        found = [(number, how) for share in shares for number, how in (share or {}).items()]
        return all(shares) and sorted(found) == [(n, "works") for n in range(self.cluster.partitions)]

"""Start a data folder's server, or a Kafka deployment with one process for each role, and send requests to it."""

from __future__ import annotations

import json
import os
import secrets
import subprocess
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack, suppress
from datetime import UTC, datetime, timedelta
from http import HTTPStatus
from pathlib import Path
from typing import Any

import httpx

from bench.team.data import TENANT
from deploy.stack.kafka import Broker, free_port
from deploy.stack.redis import Redis

ROOT = Path(__file__).parents[2]
SERVER = "gateway"
"""The role of the process that answers requests, on both runtimes."""
TIMEOUT_SECONDS = 1_800.0
"""The time after which a step is considered to hang."""

_WORKERS = ("sequencer", "projector", "router", "retention")
_PARTITIONS = 8
_STOP_SECONDS, _POLL_SECONDS = 30, 0.5
_ATTEMPTS = 20


class Deployment:
    """The processes under test. `program` is the `mnemolog` command, and `exits` stops them."""

    def __init__(self, exits: ExitStack, program: Sequence[str], folder: Path) -> None:
        self.program, self.folder = program, folder
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        self._exits = exits
        self._port = free_port()
        self.url = f"http://127.0.0.1:{self._port}"
        # A connection that is kept alive could be closed by the server just as the next request is sent.
        limits = httpx.Limits(max_keepalive_connections=0)
        client = httpx.Client(base_url=self.url, timeout=TIMEOUT_SECONDS, limits=limits, trust_env=False)
        self.http = exits.enter_context(client)
        self.settings = {
            "MODEL": "hashing",
            "DATA": str(folder / "data"),
            "FIRST_TOKEN": "false",
            "METRICS_TOKEN": secrets.token_hex(16),
            "RETENTION_AT": f"{datetime.now(UTC) + timedelta(hours=12):%H:%M}",  # no nightly sweep during the run
        }

    def start_workers(self, kafka: str | None) -> None:
        """Start Redis and the workers, and also a broker unless `kafka` names one."""
        if kafka is None:
            broker = Broker(self.folder / "kafka")
            self._exits.callback(broker.kill)
            broker.start()
            kafka = broker.servers
        redis = Redis(self.folder / "redis")
        self._exits.callback(redis.stop)
        redis.start()

        self.settings |= {
            "RUNTIME": "kafka",
            "KAFKA": kafka,
            "REDIS": redis.url,
            "PARTITIONS": str(_PARTITIONS),
            "TOPIC_PREFIX": f"team-{secrets.token_hex(4)}.",
            "TOKEN_KEY": secrets.token_hex(32),
            "HEALTH_PORT": "0",
        }
        self.run("topics", "create")
        for role in _WORKERS:
            self._start(role, "worker", role, "--data", role)

    def restart_server(self) -> None:
        """Start a new server in place of the current one, if any, and wait until it is ready."""
        self._stop(SERVER)
        self._start(SERVER, "serve", "--port", str(self._port))
        self.wait_until(self._is_ready)

    def create_token(self, name: str, *roles: str, tenant: str = TENANT) -> str:
        """Return a new token."""
        options = [f"--role={role}" for role in roles]
        output = self.run("tokens", "create", "--tenant", tenant, "--name", name, "--json", *options)
        return str(json.loads(output)["token"])

    def run(self, *arguments: str) -> str:
        """Run a command without measuring it, and return its output. Raises RuntimeError."""
        options: Any = {"cwd": self.folder, "env": self.make_environment(), "timeout": TIMEOUT_SECONDS}
        result = subprocess.run([*self.program, *arguments], capture_output=True, text=True, check=False, **options)  # noqa: S603 -- our own command
        if result.returncode:
            message = f"mnemolog {' '.join(arguments)} failed: {result.stderr[-1_000:]}"
            raise RuntimeError(message)
        return str(result.stdout)

    def call(self, method: str, path: str, body: Any = None, **query: Any) -> Any:
        """Send a request without measuring it, and return the parsed response. Raises httpx.HTTPError.

        Like the clients, this retries a request that timed out in the server, which can happen on a busy machine.
        """
        headers = {"Idempotency-Key": secrets.token_hex(16)}
        for _ in range(_ATTEMPTS):
            response = self.http.request(method, path, json=body, params=query, headers=headers)
            if response.status_code not in {HTTPStatus.SERVICE_UNAVAILABLE, HTTPStatus.GATEWAY_TIMEOUT}:
                break
            time.sleep(_POLL_SECONDS)
        return response.raise_for_status().json()

    def wait_until(self, is_done: Callable[[], bool]) -> None:
        """Poll a condition. Raises RuntimeError on timeout, or if a process has exited."""
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while not is_done():
            if exited := self.list_exited():
                log = (self.folder / f"{exited[0]}.log").read_text(errors="replace")
                message = f"the {exited[0]} has exited: {log[-1_000:]}"
                raise RuntimeError(message)
            if time.monotonic() > deadline:
                message = f"the deployment did not catch up within {TIMEOUT_SECONDS:.0f} seconds"
                raise RuntimeError(message)
            time.sleep(_POLL_SECONDS)

    def list_exited(self) -> list[str]:
        """Return the roles whose process has exited."""
        return [role for role, process in self.processes.items() if process.poll() is not None]

    def make_environment(self, settings: Mapping[str, str] | None = None) -> dict[str, str]:
        """Return the environment of a process, with additional settings that are named without `MNEMOLOG_`."""
        environment = {name: value for name, value in os.environ.items() if not name.startswith("MNEMOLOG_")}
        environment |= {f"MNEMOLOG_{name}": value for name, value in {**self.settings, **(settings or {})}.items()}
        return environment | {"TERM": "xterm"}

    def _is_ready(self) -> bool:
        with suppress(httpx.TransportError):
            return self.http.get("/health/ready").is_success
        return False

    def _start(self, role: str, *arguments: str) -> None:
        with (self.folder / f"{role}.log").open("ab") as log:
            self.processes[role] = subprocess.Popen(  # noqa: S603 -- our own command
                [*self.program, *arguments],
                cwd=self.folder,
                env=self.make_environment(),
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
            )
        self._exits.callback(self._stop, role)

    def _stop(self, role: str) -> None:
        if process := self.processes.pop(role, None):
            process.terminate()
            with suppress(subprocess.TimeoutExpired):
                process.wait(_STOP_SECONDS)
            process.kill()
            process.wait()

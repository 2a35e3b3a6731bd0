"""Redis servers for tests.

In order of preference: a server configured in the environment, a container, or a local program (`deploy.stack`). Tests
that kill a server always start their own process. The run's summary shows which server was used, and tests are skipped
with a reason if theirs cannot be started.
"""

from __future__ import annotations

import atexit
import os
import shutil
import signal
import socket
import subprocess
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from functools import cache
from pathlib import Path

import pytest

from deploy.stack.kafka import CannotStart, free_port, reserve_port
from deploy.stack.redis_program import redis_program
from tests.support import containers
from tests.support.containers import skip_or_fail
from tests.support.used_servers import note_server
from tests.support.waiting import until

NAMED = "MNEMOLOG_TEST_REDIS"
KVROCKS = "TEST_KVROCKS"
SLOTS = 16_384
_BUS_OFFSET = 10_000


@cache
def version(program: str) -> str:
    text = subprocess.run([program, "--version"], capture_output=True, text=True, check=True).stdout
    return text.split()[2].removeprefix("v=")


class RedisServer:
    """A private Redis server with an append-only file, on a Unix socket in its own folder."""

    name = "Redis"

    def __init__(self, *settings: str, port: int = 0) -> None:
        try:
            program = redis_program()
        except CannotStart as error:
            skip_or_fail(f"no Redis to start: {error}")
        # Kept short, because socket paths are limited to 107 bytes.
        self.folder = Path(tempfile.mkdtemp(prefix="mnemolog-redis-"))
        self._socket = self.folder / "s"
        self.command = [str(program), "--port", str(port), "--unixsocket", str(self._socket)]
        self.command += ["--dir", str(self.folder)]
        self.command += ["--appendonly", "yes", "--save", "", "--loglevel", "warning", "--daemonize", "no", *settings]
        self.url = f"unix://{self._socket}"
        self.start()

    def start(self) -> None:
        """Start the server on its existing files, and wait until it responds."""
        note_server(self.name, f"{self.command[0]}, version {version(self.command[0])}, started here")
        log = (self.folder / "log").open("ab")
        self._process = subprocess.Popen(self.command, stdout=log, stderr=log)
        log.close()
        for _ in range(3_000):
            if self.ask("PING") == "+PONG":
                return
            if self._process.poll() is not None:
                break
            time.sleep(0.02)
        skip_or_fail(f"{self.name} does not start: {(self.folder / 'log').read_text()[-500:]}")

    def ask(self, *words: str) -> str:
        """Send one command over a raw socket. Return the reply's first line, or an empty string on failure."""
        with socket.socket(socket.AF_UNIX) as line:
            line.settimeout(10)
            try:
                line.connect(str(self._socket))
                line.sendall(" ".join(words).encode() + b"\r\n")
                return line.recv(4096).decode().partition("\r\n")[0]
            except OSError:
                return ""

    @property
    def pid(self) -> int:
        return self._process.pid

    def kill(self) -> None:
        """Kill it with -9."""
        self._process.send_signal(signal.SIGKILL)
        self._process.wait()

    def restart(self) -> None:
        """Kill the server with SIGKILL and restart it."""
        self.kill()
        self.start()

    def flush(self) -> None:
        """Delete all data."""
        assert self.ask("FLUSHALL") == "+OK"

    def remove(self) -> None:
        """Kill the server and remove its folder."""
        self.kill()
        shutil.rmtree(self.folder, ignore_errors=True)


class KvrocksServer(RedisServer):
    """An Apache Kvrocks server with the documented settings, which stores its files in `folder / "data"`."""

    name = "Kvrocks"

    def __init__(self, *settings: str) -> None:
        """Start Kvrocks with extra command line settings, or skip the test if it is not installed."""
        program = os.environ.get(KVROCKS) or shutil.which("kvrocks")
        if not program:
            pytest.skip(f"Kvrocks is not on the path, and {KVROCKS} does not name it; conda-forge has it")
        self.folder = Path(tempfile.mkdtemp(prefix="mnemolog-kvrocks-"))
        self._socket = self.folder / "s"
        self.port = free_port()
        self.command = [program, "--bind", "127.0.0.1", "--port", str(self.port), "--unixsocket", str(self._socket)]
        self.command += ["--dir", str(self.folder / "data"), "--pidfile", str(self.folder / "pid"), "--workers", "2"]
        self.command += ["--rocksdb.wal_ttl_seconds", "0", "--rocksdb.wal_size_limit_mb", "0", *settings]
        self.url = f"redis://127.0.0.1:{self.port}/0"
        self.start()


@cache
def shared_kvrocks() -> str:
    """Return the URL of the run's shared Kvrocks, which is never killed or flushed. Skip if unavailable."""
    server = KvrocksServer()
    atexit.register(server.remove)
    return server.url


@cache
def shared_redis() -> str:
    """Return the URL of the run's shared Redis, which is never killed or flushed. Skip if unavailable."""
    if named := os.environ.get(NAMED):
        note_server("Redis", f"the server that {NAMED} names")
        return named
    try:
        url = containers.redis()
    except containers.NotHad:
        pass
    else:
        note_server("Redis", f"a container of {containers.REDIS_IMAGE}")
        return url
    server = RedisServer()
    atexit.register(server.remove)
    return server.url


SHARED = {"redis": shared_redis, "kvrocks": shared_kvrocks}


@contextmanager
def run_cluster() -> Iterator[str]:
    with run_nodes() as nodes:
        yield f"redis://127.0.0.1:{next(iter(nodes))}"


@contextmanager
def run_nodes() -> Iterator[dict[int, RedisServer]]:
    """Run three nodes that have a third of the slots each, and yield them by their ports."""
    with ExitStack() as stack:
        nodes: dict[int, RedisServer] = {}
        for number in range(3):
            port = find_cluster_port()
            node = nodes[port] = RedisServer("--cluster-enabled", "yes", port=port)
            stack.callback(node.remove)
            # With equal epochs, a slot that moves before the nodes have settled them may end up without an owner.
            assert node.ask("CLUSTER", "SET-CONFIG-EPOCH", str(number + 1)) == "+OK"
            slots = range(SLOTS * number // 3, SLOTS * (number + 1) // 3)
            for at in range(0, len(slots), 500):
                assert node.ask("CLUSTER", "ADDSLOTS", *map(str, slots[at : at + 500])) == "+OK"
        first, *others = nodes
        for port in others:
            assert nodes[first].ask("CLUSTER", "MEET", "127.0.0.1", str(port)) == "+OK"
        until(lambda: all(node.ask("SET", "up", "1").startswith(("+OK", "-MOVED")) for node in nodes.values()))
        yield nodes


@cache
def shared_cluster() -> str:
    """Return the URL of the run's shared cluster, whose slots never move."""
    stack = ExitStack()
    atexit.register(stack.close)
    return stack.enter_context(run_cluster())


def find_cluster_port() -> int:
    """Return a reserved port whose corresponding cluster bus port is also reserved."""
    while True:
        port = free_port()
        with suppress(OSError, OverflowError):
            return reserve_port(port + _BUS_OFFSET) - _BUS_OFFSET

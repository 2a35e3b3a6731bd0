"""Qdrant for tests: a configured server, else a container, else qdrant-client's local mode.

`MNEMOLOG_TEST_QDRANT` names a running server, `MNEMOLOG_TEST_QDRANT_BINARY` a program that tests may start, kill and
start again. Without one, processes share the local mode through `qdrant_front.py`.

Each run reports which one it used, and skips tests that need a missing server.
"""

from __future__ import annotations

import asyncio
import atexit
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import threading
import urllib.error
import urllib.request
import uuid
from collections.abc import Coroutine, Sequence
from functools import cache
from pathlib import Path
from typing import Any, TypeVar

import pytest
from qdrant_client import AsyncQdrantClient, models

from deploy.stack.kafka import free_port
from mnemolog.domain.ports.storage import Point, Scope, VectorHit
from mnemolog.domain.values.errors import Unavailable
from mnemolog.projections.qdrant_index.client import Collection, connect, translate_errors
from mnemolog.projections.qdrant_index.index import QdrantVectors
from tests.support import containers
from tests.support.containers import skip_or_fail
from tests.support.used_servers import note_server
from tests.support.waiting import until

NAMED, BINARY = "MNEMOLOG_TEST_QDRANT", "MNEMOLOG_TEST_QDRANT_BINARY"
_START_SECONDS = 120

Result = TypeVar("Result")


class QdrantServer:
    """A private Qdrant server on loopback, with its own folder."""

    def __init__(self) -> None:
        self._program = self._find_program()
        self.folder = Path(tempfile.mkdtemp(prefix="mnemolog-qdrant-"))
        self._ports = free_port(), free_port()
        self.url = f"http://127.0.0.1:{self._ports[0]}"
        self.start()

    def _find_program(self) -> str:
        # Runs with containers also skip, because there is no local server whose files a test could read.
        return os.environ.get(BINARY) or pytest.skip(f"no Qdrant server to start and kill: {BINARY} names no program")

    def _build_command(self) -> list[str]:
        return [self._program]

    def start(self) -> None:
        """Start the server on its existing files, and wait until it responds."""
        settings = {
            "QDRANT__SERVICE__HOST": "127.0.0.1",
            "QDRANT__SERVICE__HTTP_PORT": str(self._ports[0]),
            "QDRANT__SERVICE__GRPC_PORT": str(self._ports[1]),
            "QDRANT__STORAGE__STORAGE_PATH": str(self.folder / "storage"),
            "QDRANT__STORAGE__SNAPSHOTS_PATH": str(self.folder / "snapshots"),
            "QDRANT__TELEMETRY_DISABLED": "true",
        }
        with (self.folder / "log").open("ab") as log:
            self._process = subprocess.Popen(
                self._build_command(), cwd=self.folder, env=os.environ | settings, stdout=log, stderr=log
            )

        def explain() -> str:
            return f"Qdrant does not start: {(self.folder / 'log').read_text()[-2_000:]}"

        until(lambda: self._process.poll() is not None or self._answers(), timeout=_START_SECONDS, explain=explain)
        assert self._process.poll() is None, explain()
        note_server("Qdrant", f"{self._program}, started here")

    def _answers(self) -> bool:
        try:
            with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(f"{self.url}/readyz", timeout=5):
                return True
        except (urllib.error.URLError, OSError):
            return False

    @property
    def pid(self) -> int:
        """The process id, which is unavailable for containers."""
        return self._process.pid

    def kill(self) -> None:
        """Kill it with -9."""
        self._process.send_signal(signal.SIGKILL)
        self._process.wait()

    def remove(self) -> None:
        """Kill the server and remove its folder."""
        self.kill()
        shutil.rmtree(self.folder, ignore_errors=True)


class QdrantFront(QdrantServer):
    """A stand-in server: qdrant-client's local mode behind an HTTP front."""

    def _find_program(self) -> str:
        return "an HTTP front on qdrant-client's local mode"

    def _build_command(self) -> list[str]:
        script = Path(__file__).with_name("qdrant_front.py")
        return [sys.executable, "-P", str(script), str(self._ports[0]), str(self.folder / "storage")]


class QdrantContainer(QdrantServer):
    """A Qdrant server in a container."""

    def __init__(self) -> None:
        self.url, self._container = containers.start_qdrant()
        note_server("Qdrant", f"a container of {containers.QDRANT_IMAGE}")
        until(self._answers)

    def start(self) -> None:
        self._container.get_wrapped_container().start()
        until(self._answers)

    def kill(self) -> None:
        self._container.get_wrapped_container().stop(timeout=0)

    def remove(self) -> None:
        self._container.stop()


def start_own() -> QdrantServer:
    """Start a private server, or skip if none is available."""
    return QdrantContainer() if containers.REQUIRED else QdrantServer()


def _can_start_server() -> bool:
    return bool(containers.REQUIRED or os.environ.get(BINARY))


def killable() -> QdrantServer:
    """Start a private server, or the front if Qdrant is not installed."""
    return start_own() if _can_start_server() else QdrantFront()


@cache
def _start_shared_front() -> str:
    front = QdrantFront()
    atexit.register(front.remove)
    return front.url


@cache
def named() -> str:
    """Return the URL of the shared server that the environment configures, or an empty string."""
    if url := os.environ.get(NAMED):
        note_server("Qdrant", f"the server that {NAMED} names")
        return url
    if not _can_start_server():
        return ""
    server = start_own()
    atexit.register(server.remove)
    return server.url


@cache
def _contained() -> tuple[str, str]:
    """Return a container's URL, or an empty string and the reason."""
    try:
        url = containers.qdrant()
    except containers.NotHad as error:
        why = f"neither {NAMED} nor {BINARY} names a server, and {error}"
        return "", why
    note_server("Qdrant", f"a container of {containers.QDRANT_IMAGE}")
    return url, ""


def shared_server() -> str:
    """Return the URL of the run's shared server, which is never killed. Skip if none is available."""
    if url := named():
        return url
    url, why = _contained()
    return url or skip_or_fail(f"no Qdrant server: {why}")


def local_client() -> AsyncQdrantClient:
    """Return an empty in-memory client in local mode."""
    note_server("Qdrant", "qdrant-client's local mode")
    return AsyncQdrantClient(location=":memory:")


def open_client(kind: str) -> AsyncQdrantClient:
    """Return a client of kind `local`, `front`, or `server`, which is skipped where there is none."""
    if kind == "local":
        return local_client()
    return connect(_start_shared_front() if kind == "front" else shared_server())


def collection(model: str, dimension: int) -> Collection:
    """Return a collection with a unique name."""
    return Collection(f"test-{uuid.uuid4().hex}", model, dimension)


async def versions(client: AsyncQdrantClient, where: Collection, page_size: int = 50_000) -> dict[str, int]:
    """Return the ids and versions of a collection's memories, or nothing if it is unavailable or missing."""
    named = models.Filter(must_not=[models.IsEmptyCondition(is_empty=models.PayloadField(key="owner"))])
    versions_by_id: dict[str, int] = {}
    offset = None
    while True:
        try:
            with translate_errors():
                records, offset = await client.scroll(
                    where.name, scroll_filter=named, limit=page_size, offset=offset, with_payload=["version", "tokens"]
                )
        except Unavailable:
            return {}
        # Only message points have token vectors.
        versions_by_id |= {str(one.id): one.payload["version"] for one in records if "tokens" not in one.payload}
        if offset is None:
            return versions_by_id


class OwnLoop:
    """A `Vectors` wrapper that runs its adapter's event loop in a thread, so any loop can call it.

    Closing it removes the deployment's collection.
    """

    def __init__(self, client: AsyncQdrantClient, where: Collection) -> None:
        self.client = client
        self.where = where
        self.inner = QdrantVectors(client, where)
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._loop.run_forever, name="qdrant")
        self._thread.start()

    def run(self, work: Coroutine[Any, Any, Result]) -> Result:
        """Run a coroutine on the client's loop."""
        return asyncio.run_coroutine_threadsafe(work, self._loop).result()

    async def checkpoint(self, partition: int) -> int | None:
        return self.run(self.inner.checkpoint(partition))

    async def load_checkpoint(self, partition: int) -> Any:
        return self.run(self.inner.load_checkpoint(partition))

    async def discard(self, partition: int, partitions: int) -> None:
        self.run(self.inner.discard(partition, partitions))

    async def apply(self, partition: int, points: Sequence[Point], gone: Sequence[str], checkpoint: Any) -> None:
        self.run(self.inner.apply(partition, points, gone, checkpoint))

    async def search(
        self, scope: Scope, vector: Sequence[float], top: int, among: Sequence[str] | None = None
    ) -> Sequence[VectorHit]:
        return self.run(self.inner.search(scope, vector, top, among))

    async def compare_messages(self, *arguments: Any) -> Any:
        return self.run(self.inner.compare_messages(*arguments))

    async def count_messages(self, scope: Scope) -> int:
        return self.run(self.inner.count_messages(scope))

    async def read_tokens(self, identifiers: Sequence[str]) -> Any:
        return self.run(self.inner.read_tokens(identifiers))

    async def find_stored(self, identifiers: Sequence[str]) -> Sequence[str]:
        return self.run(self.inner.find_stored(identifiers))

    async def count(self) -> int:
        return self.run(self.inner.count())

    async def close(self) -> None:
        """Remove the collection, close the adapter, and end the loop."""
        self.run(self.client.delete_collection(self.where.name))
        self.run(self.inner.close())
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join()
        self._loop.close()


def vectors(kind: str, model: str, dimension: int) -> OwnLoop:
    """Return an empty index of any kind supported by `open_client`."""
    return OwnLoop(open_client(kind), collection(model, dimension))

"""A server exits after one or two interrupts, even while loading its model."""

from __future__ import annotations

import os
import signal
import socket
import subprocess
import sys
from contextlib import contextmanager
from pathlib import Path

import pytest

from mnemolog import Memory
from mnemolog.process.server_process import ServerProcess
from mnemolog.server.data_folder import FolderFiles, SequencingLock
from tests.support.waiting import until

pytestmark = pytest.mark.system

SOON = 10
AWAY = {"MNEMOLOG_RUNTIME": "kafka", "MNEMOLOG_KAFKA": "127.0.0.1:1", "MNEMOLOG_REDIS": "redis://127.0.0.1:1"}
QDRANT = {"MNEMOLOG_QDRANT": "http://127.0.0.1:1"}


@pytest.fixture
def endless(tmp_path: Path) -> str:
    """Return a model that never finishes loading, because one file is an unwritten FIFO."""
    model = tmp_path / "model"
    model.mkdir()
    os.mkfifo(model / "modules.json")
    return str(model)


def interrupted(folder: Path, times: int, model: str, **settings: str) -> tuple[int, str]:
    """Start a server, interrupt it the given number of times, and return its exit code and log."""
    log = folder / "log"
    before = signal.signal(signal.SIGINT, signal.default_int_handler)  # the server would inherit an ignored SIGINT
    command = [sys.executable, "-m", "mnemolog.runtime.cli", "serve", "--port", "0", "--data", str(folder / "data")]
    environment = {**os.environ, "MNEMOLOG_MODEL": model, **settings}
    with log.open("w") as said, subprocess.Popen(command, stdout=said, stderr=said, env=environment) as server:
        try:
            until(lambda: "Started server process" in log.read_text())
            for _ in range(times):
                server.send_signal(signal.SIGINT)
                until(lambda: "Finished server process" in log.read_text())
            return server.wait(SOON), log.read_text()
        finally:
            server.kill()
            signal.signal(signal.SIGINT, before)


@pytest.mark.parametrize("settings", [{}, AWAY, AWAY | QDRANT], ids=["embedded", "kafka", "qdrant"])
def test_an_interrupt_ends_a_server_that_is_loading_its_model(
    tmp_path: Path, endless: str, settings: dict[str, str]
) -> None:
    code, said = interrupted(tmp_path, 1, endless, **settings)
    assert code == 130
    assert "Traceback" not in said


@pytest.mark.parametrize("loading", [False, True])
def test_a_second_interrupt_leaves_no_process(tmp_path: Path, endless: str, *, loading: bool) -> None:
    """A second interrupt may cut short one component's shutdown, but the others are still stopped."""
    interrupted(tmp_path, 2, endless if loading else "hashing")
    with SequencingLock(FolderFiles(tmp_path / "data")):
        pass


def test_a_request_that_outlasts_the_shutdown_gets_a_retryable_504(tmp_path):
    server = ServerProcess(tmp_path / "data", "--no-auth", environment=os.environ | {"MNEMOLOG_MODEL": "hashing"})
    try:
        address = ("127.0.0.1", int(server.wait_ready().url.rpartition(":")[2]))
        with socket.create_connection(address, timeout=90) as connection, connection.makefile("rb") as replies:
            connection.sendall(
                b"POST /memories HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Type: application/json\r\n"
                b"Content-Length: 30\r\nExpect: 100-continue\r\n\r\n"
            )
            assert replies.readline().startswith(b"HTTP/1.1 100")
            assert server.stop() == 0
            reply = replies.read().lstrip()
    finally:
        server.kill()
    assert reply.startswith(b"HTTP/1.1 504")
    assert b"Idempotency-Key" in reply


def test_a_download_that_outlasts_the_shutdown_lacks_the_closing_line_and_logs_no_traceback(tmp_path):
    """A proxy that answers in HTTP/1.0 cannot tell its client that a response was cut off."""
    with Memory(tmp_path / "data", model="hashing") as memory:
        for _ in range(12):
            memory.session("run", user="ann").add_many([{"type": "page", "body": {"text": "x" * 100_000}}] * 10)

    @contextmanager
    def begin_download():
        with socket.socket() as connection, connection.makefile("rb") as reply:
            connection.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 65_536)
            connection.connect(("127.0.0.1", int(server.url.rpartition(":")[2])))
            connection.sendall(
                b"GET /people/ann/export?user=ann HTTP/1.0\r\nHost: localhost\r\nAccept: text/plain\r\n\r\n"
            )
            assert b" 200 " in reply.readline()
            yield reply

    server = ServerProcess(tmp_path / "data", "--no-auth", environment=os.environ | {"MNEMOLOG_MODEL": "hashing"})
    try:
        server.wait_ready()
        with begin_download() as whole:
            assert b"\nEnd of the export.\n" in whole.read()[-100:]
        with begin_download():
            pass  # The client cancels this download.
        with begin_download() as cut:
            assert server.stop() == 0
            assert b"End of the export." not in cut.read()
    finally:
        server.kill()
    assert ".py:" not in (tmp_path / "server.log").read_text()

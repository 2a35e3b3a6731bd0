"""Memory usage, slow clients and midway failures of large audits and exports on a real folder."""

import json
import shutil
import socket
import sys
import tempfile
import tracemalloc
from contextlib import contextmanager, redirect_stdout
from pathlib import Path
from unittest.mock import AsyncMock, patch
from urllib.parse import urlsplit

import httpx
import pytest

from mnemolog import Memory
from mnemolog.audit.past import rereading, user_slots
from mnemolog.cli.main import main
from mnemolog.client import TooLarge
from mnemolog.client.transport import name_program
from mnemolog.domain.values.errors import Unavailable
from mnemolog.folder.self_check import SelfCheck
from mnemolog.gateway.long_responses import LongResponse
from mnemolog.projections.person_export import PersonExporter
from mnemolog.workers.log.sqlite.log import SqliteLog
from tests.support.path_names import repeat_name
from tests.support.served_folder import serve_folder
from tests.support.waiting import until

pytestmark = pytest.mark.unit
SESSIONS, EVENTS, EVENT_BYTES = 12, 10, 100_000
DATA_BYTES = SESSIONS * EVENTS * EVENT_BYTES
ROUTES = {
    "history of a period": "/audit/history?since=2000-01-01",
    "history of a writer": f"/audit/history?writer={name_program()}",
    "history of a user": "/audit/history?user=ann",
    "state of the tenant": "/audit/state?as_of=2999-01-01",
    "state of a user": "/audit/state?as_of=2999-01-01&user=ann",
    "replay": "/audit/replay?user=ann",
    "export": "/people/ann/export?user=ann",
}
LINES = {"accept": "application/x-ndjson"}
TEXT = {"accept": "text/plain"}
REQUESTS = [
    *(pytest.param(path, {}, id=name) for name, path in ROUTES.items()),
    pytest.param(ROUTES["state of the tenant"], LINES, id="state with progress"),
    pytest.param(ROUTES["export"], TEXT, id="export as text"),
]


@pytest.fixture(scope="module", autouse=True)
def without_self_check():
    """Switch off the server's background check. It runs in this process, and each step reads 50 of the large events."""
    with patch.object(SelfCheck, "round", AsyncMock()):
        yield


@pytest.fixture(scope="module")
def data(tmp_path_factory):
    path = tmp_path_factory.mktemp("long") / "data"
    with Memory(path, model="hashing") as memory:
        for number in range(SESSIONS):
            events = [{"type": "page", "body": {"text": f"page-{number} " + "x" * EVENT_BYTES}}] * EVENTS
            memory.session(f"run-{number}", user="ann").add_many(events)
        memory.session("own", user="bob").add("tick")
    return path


@contextmanager
def connect(data, tmp_path):
    with (
        serve_folder(shutil.copytree(data, tmp_path / "copy")) as url,
        httpx.Client(auth=repeat_name, base_url=url, trust_env=False, timeout=60) as client,
    ):
        yield client


@pytest.fixture(scope="module")
def client(data, tmp_path_factory):
    with connect(data, tmp_path_factory.mktemp("served")) as client:
        yield client


@pytest.fixture
def small_reads(monkeypatch):
    """Scale the sizes of reads and batches down to the size of the data."""
    monkeypatch.setattr("mnemolog.audit.log_reader._PAGE_FACTS", 3)
    monkeypatch.setattr(rereading, "BATCH_BYTES", EVENT_BYTES)
    monkeypatch.setattr(user_slots, "_CACHE_BYTES", 0)


def assert_small_peak(work):
    """Allow three attempts, because module imports can inflate the peak."""
    peaks = []
    while len(peaks) < 3 and min(peaks, default=DATA_BYTES) >= DATA_BYTES / 3:
        tracemalloc.start()
        try:
            work()
            peaks.append(tracemalloc.get_traced_memory()[1])
        finally:
            tracemalloc.stop()
    assert min(peaks) < DATA_BYTES / 3


@contextmanager
def stall(client, path):
    """Send a request and read only the first bytes. A small receive buffer blocks the rest of the response."""
    with socket.socket() as connection:
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4_096)
        connection.connect(("127.0.0.1", urlsplit(str(client.base_url)).port))
        connection.sendall(f"GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n".encode())
        assert connection.recv(12) == b"HTTP/1.1 200"
        yield connection


@pytest.mark.usefixtures("small_reads")
@pytest.mark.parametrize(("path", "headers"), REQUESTS)
def test_a_response_is_never_fully_loaded_into_memory(client, path, headers):
    def download():
        with client.stream("GET", path, headers=headers) as response:
            assert sum(map(len, response.iter_raw())) > DATA_BYTES

    assert_small_peak(download)


class _Output:
    """Standard output that only counts what is written."""

    def __init__(self, *, is_terminal):
        self.isatty = lambda: is_terminal
        self.size = 0

    def write(self, text):
        self.size += len(text)

    def writelines(self, lines):
        self.size += sum(map(len, lines))

    def flush(self):
        pass


@pytest.mark.usefixtures("small_reads")
@pytest.mark.parametrize(
    ("command", "is_terminal"),
    [
        ("show --since 2000-01-01 --json", False),
        ("replay --json", False),
        ("replay --user ann", False),
        ("replay --user ann", True),
    ],
)
def test_an_audit_command_streams_its_output(data, command, is_terminal, monkeypatch):
    monkeypatch.setenv("COLUMNS", "1000")

    def print_answer():
        with redirect_stdout(_Output(is_terminal=is_terminal)):
            assert main(["audit", *command.split(), "--data", str(data)]) == 0
            assert sys.stdout.size > DATA_BYTES

    assert_small_peak(print_answer)


@pytest.mark.usefixtures("small_reads")
def test_a_users_facts_are_exported_in_batches(data, tmp_path):
    def export():
        folder = tempfile.mkdtemp(dir=tmp_path)
        assert main(["audit", "export", folder, "--user", "ann", "--data", str(data)]) == 0
        assert Path(folder, "facts.jsonl").stat().st_size > DATA_BYTES

    assert_small_peak(export)


def test_a_streamed_history_is_one_json_document(client):
    response = client.get(ROUTES["history of a user"])
    assert response.headers["transfer-encoding"] == "chunked"
    assert len(response.json()["entries"]) == 1 + SESSIONS * (1 + EVENTS)

    last_line = client.get(ROUTES["history of a user"], headers=LINES).text.splitlines()[-1]
    assert json.loads(last_line) == {"result": response.json()}


@pytest.mark.parametrize(("path", "headers"), REQUESTS)
def test_a_response_that_fails_halfway_is_visibly_incomplete(client, path, headers, monkeypatch, caplog):
    owner, name = (PersonExporter, "_read_session") if "export" in path else (rereading.Rereader, "read")
    original = getattr(owner, name)
    calls = []

    async def fail_later(*arguments):
        calls.append(None)
        if len(calls) > 10:
            raise KeyError("a " + "secret")
        return await original(*arguments)

    monkeypatch.setattr(owner, name, fail_later)
    received = bytearray()
    with client.stream("GET", path, headers=headers) as response, pytest.raises(httpx.RemoteProtocolError):  # noqa: PT012 -- It fails at some chunk.
        for chunk in response.iter_raw():
            received += chunk

    if headers == TEXT:
        assert b"INCOMPLETE" in received[-100:]
    else:
        with pytest.raises(json.JSONDecodeError):
            json.loads(received.splitlines()[-1])
    assert "KeyError" in caplog.text
    assert "a secret" not in caplog.text


def test_a_failure_before_the_first_bytes_returns_an_error_status(client, monkeypatch):
    async def fail(*_):
        raise Unavailable

    monkeypatch.setattr(rereading.Rereader, "read", fail)
    assert client.get(ROUTES["history of a period"]).status_code == 503
    assert client.get(ROUTES["export"], headers=TEXT).status_code == 503


def test_a_stalled_client_neither_blocks_audits_nor_receives_newly_erased_text(data, tmp_path):
    with (
        connect(data, tmp_path) as client,
        stall(client, ROUTES["history of a period"]) as history,
        stall(client, ROUTES["replay"]) as replay,
        stall(client, ROUTES["export"]) as export,
    ):
        assert len(client.get("/audit/replay?user=bob").json()["events"]) == 1
        client.delete(f"/sessions/run-{SESSIONS - 1}?user=ann").raise_for_status()

        for connection in (history, replay, export):
            connection.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1 << 20)
            rest = connection.makefile("rb").read()
            assert rest.endswith(b"}\r\n0\r\n\r\n")
            assert f"page-{SESSIONS - 2} ".encode() in rest
            assert f"page-{SESSIONS - 1} ".encode() not in rest


@pytest.mark.parametrize("route", ["history of a period", "export"])
def test_a_client_disconnect_stops_the_read_and_closes_the_log(client, route, monkeypatch):
    closed_logs, closed_when_ended = [], []
    close, respond = SqliteLog.close, LongResponse.__call__

    async def record_close(log):
        await close(log)
        closed_logs.append(log)

    async def record_end(*arguments):
        closed_logs.clear()
        await respond(*arguments)
        closed_when_ended.append(len(closed_logs))

    monkeypatch.setattr("mnemolog.folder.deployment._IDLE_LOGS", 0)  # Otherwise the log would be kept for reuse.
    monkeypatch.setattr(SqliteLog, "close", record_close)
    monkeypatch.setattr(LongResponse, "__call__", record_end)
    with stall(client, ROUTES[route]):
        assert not closed_when_ended
    until(lambda: closed_when_ended)
    assert closed_when_ended == [1]


def test_an_oversized_replay_is_rejected_as_too_large_over_http(client, monkeypatch):
    monkeypatch.setattr(user_slots, "MAX_MIB", 2)
    with Memory(str(client.base_url)) as memory:
        with pytest.raises(TooLarge, match="2 MiB"):
            memory.replay(user="ann")
        assert len(memory.replay(user="ann", session="run-0").events) == EVENTS

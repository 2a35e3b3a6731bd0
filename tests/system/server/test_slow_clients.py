"""Incomplete requests from slow or broken clients store nothing and do not affect other clients."""

from __future__ import annotations

import json
import socket
import time
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from urllib.parse import quote, urlsplit

import pytest

from mnemolog.process.server_process import ServerProcess
from tests.support.system.folder_api import INVOKER, Api, api_of
from tests.support.waiting import until

pytestmark = pytest.mark.system

CONNECTIONS = 200
MIB = 1 << 20


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ServerProcess]:
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("MNEMOLOG_MODEL", "hashing")
        started = ServerProcess(tmp_path_factory.mktemp("slow") / "data").wait_ready()
    yield started
    started.stop()


@pytest.fixture
def api(server: ServerProcess) -> Api:
    return api_of(server)


def connected(server: ServerProcess) -> socket.socket:
    """Return a bare connection."""
    where = urlsplit(server.url)
    return socket.create_connection((where.hostname or "", where.port or 0), timeout=20)


def head(api: Api, length: int) -> bytes:
    """Return the headers of a request that adds a memory."""
    lines = ["POST /v1/memories HTTP/1.1", "Host: x", f"Authorization: Bearer {api.token}", f"Content-Length: {length}"]
    return "\r\n".join([*lines, "", ""]).encode()


def resident(server: ServerProcess) -> int:
    """Return the server's resident memory in bytes."""
    status = Path(f"/proc/{server.pid}/status").read_text().splitlines()
    (line,) = [line for line in status if line.startswith("VmRSS")]
    return int(line.split()[1]) << 10


def count(api: Api) -> int:
    return int(api("GET", "/v1/memories?$top=0&$count=true").body["@odata.count"])


def test_guarantee_10_a_half_sent_request_stores_nothing_and_blocks_nobody(server: ServerProcess, api: Api) -> None:
    """The request is cut off in its headers or its body."""
    before = count(api)
    whole = json.dumps({**INVOKER, "content": "never whole"}).encode()
    request = head(api, len(whole)) + whole
    with ExitStack() as held:
        for cut in range(5, len(request) - 1, 40):
            half = held.enter_context(connected(server))
            half.sendall(request[:cut])
        assert api.add(1).status == 201
        assert count(api) == before + 1
    assert api.add(2).status == 201
    assert count(api) == before + 2


def test_a_client_that_disconnects_before_the_response_does_not_affect_others(server: ServerProcess, api: Api) -> None:
    """A disconnected client's write is stored at most once."""
    before = count(api)
    for number in range(20):
        body = json.dumps({**INVOKER, "content": f"hung up {number}"}).encode()
        with connected(server) as gone:
            gone.sendall(head(api, len(body)) + body)
    assert api.add(3).status == 201
    assert before < count(api) <= before + 21
    assert api.ready().status == 200


@pytest.mark.skipif(not Path("/proc/self/status").exists(), reason="memory is read from /proc")
def test_memory_is_bounded_under_200_connections(server: ServerProcess, api: Api) -> None:
    """Each connection announces a 64 MiB body and sends as much as the server accepts."""
    for number in range(10):
        assert api.add(number).status == 201
    before = resident(server)
    highest = before
    with ExitStack() as held:
        several = [held.enter_context(connected(server)) for _ in range(CONNECTIONS)]
        for one in several:
            one.setblocking(False)
            one.send(head(api, 64 * MIB) + b'{"content": "')
        deadline = time.monotonic() + 5
        while time.monotonic() < deadline:
            for one in several:
                try:
                    one.send(b"x" * 65_536)
                except OSError:
                    continue
            highest = max(highest, resident(server))
        assert api.add(99).status == 201
    assert highest - before < 160 * MIB, f"{(highest - before) / MIB:.0f} MiB for {CONNECTIONS} connections"
    until(lambda: api.ready().status == 200)


@pytest.mark.skipif(not Path("/proc/self/status").exists(), reason="memory is read from /proc")
@pytest.mark.parametrize(
    "begun",
    [b"GET / HTTP/1.1\r\n", b"POST / HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n"],
    ids=["head", "trailer"],
)
def test_endless_headers_are_rejected_without_being_buffered(server: ServerProcess, api: Api, begun: bytes) -> None:
    """The size limit applies to both headers and trailers."""
    assert api.add(1).status == 201
    before = resident(server)
    with connected(server) as endless:
        endless.sendall(begun)
        with pytest.raises(ConnectionError):
            endless.sendall(b"a:b\r\n" * (64 * MIB // 5))
    assert resident(server) - before < 32 * MIB
    assert api.ready().status == 200


def test_long_pipelined_bodies_do_not_count_against_the_header_limit(server: ServerProcess, api: Api) -> None:
    """Two requests are sent together, the first with an 800 kB body in 50,000 chunks."""
    whole = json.dumps({**INVOKER, "content": "x", "metadata": {"long": "x" * 800_000}}).encode()
    pieces = [whole[at : at + 16] for at in range(0, len(whole), 16)]
    chunked = b"".join(b"%x\r\n%b\r\n" % (len(piece), piece) for piece in pieces) + b"0\r\n\r\n"
    first = head(api, 0).replace(b"Content-Length: 0", b"Transfer-Encoding: chunked")
    with connected(server) as one:
        one.sendall(first + chunked + b"GET /health/live HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n")
        answered = b"".join(iter(lambda: one.recv(MIB), b""))
    assert (answered.count(b"HTTP/1.1 201"), answered.count(b"HTTP/1.1 200")) == (1, 1)


@pytest.mark.parametrize("cut", [None, 30, 150, -60])
def test_guarantee_10_the_body_of_a_request_with_an_http_2_upgrade_header_is_read(
    server: ServerProcess, api: Api, cut: int | None
) -> None:
    """Java's client sends this header with every request. The body must not be parsed as another request."""
    hidden = "\r\nDELETE /v1/memories(none) HTTP/1.1\r\nHost: x\r\n\r\n"
    text = f"behind an offer {cut}{hidden}"
    body = json.dumps({**INVOKER, "content": text}).encode()
    offer = b"Host: x\r\nConnection: Upgrade, HTTP2-Settings\r\nUpgrade: h2c\r\nHTTP2-Settings: AAEAAEAAAAIAAAAB"
    sent = head(api, len(body)).replace(b"Host: x", offer) + body
    sent += b"GET /health/live HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n"
    with connected(server) as one:
        one.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        one.sendall(sent[:cut])
        if cut is not None:
            assert api.ready().status == 200  # let the server read the first part
            one.sendall(sent[cut:])
        answered = b"".join(iter(lambda: one.recv(MIB), b""))
    assert (answered.count(b"HTTP/1.1 201"), answered.count(b"HTTP/1.1 ")) == (1, 2 + text.count("HTTP/1.1 "))
    assert json.dumps(text).encode() in answered


def test_a_filter_may_make_the_url_longer_than_64_kib(server: ServerProcess, api: Api) -> None:
    """Each name has 4,096 characters that take nine bytes each when percent-encoded."""
    agent, invoker = "記" * 4_096, "憶" * 4_096
    kept = api("POST", "/v1/memories", {"agentID": agent, "invokerID": invoker, "content": "a long name"})
    wanted = quote(f"agentID eq '{agent}' and invokerID eq '{invoker}'")
    found = api("GET", f"/v1/memories?$filter={wanted}")
    assert [row["id"] for row in found.body["value"]] == [kept.body["id"]]


def test_guarantee_10_invalid_http_is_rejected_and_the_server_keeps_running(server: ServerProcess, api: Api) -> None:
    for sent in (
        b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03",
        b"GET /v1/memories HTTP/9.9\r\n\r\n",
        b"POST /v1/memories HTTP/1.1\r\nHost: x\r\nContent-Length: -1\r\n\r\n",
        b"POST /v1/memories HTTP/1.1\r\nHost: x\r\nContent-Length: 1e3\r\n\r\n",
        b"POST /v1/memories HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\nzz\r\n",
        b"GET /" + b"a" * 200_000 + b" HTTP/1.1\r\nHost: x\r\n\r\n",
        b"GET /v1/memories HTTP/1.1\r\nHost: x\r\n" + b"X-A: " + b"a" * 200_000 + b"\r\n\r\n",
    ):
        with connected(server) as strange:
            try:
                strange.sendall(sent)
                strange.shutdown(socket.SHUT_WR)
                answered = strange.recv(1 << 16)
            except OSError:
                answered = b""
            assert not answered or answered.split()[1][:1] == b"4", answered[:200]
    assert api.ready().status == 200

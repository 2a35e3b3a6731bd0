"""Timeouts and cleanup of the client's connections to a server."""

from __future__ import annotations

import asyncio
import ssl
import threading

import httpx2
import pytest

from mnemolog import http_client
from mnemolog.client import AsyncMemory, Invalid, Memory, NotFound, Unavailable, http_transport
from tests.support.certificates import Authority
from tests.support.waiting import until
from tests.support.web import WebRequest, served

pytestmark = pytest.mark.unit
_NOTHING = b'{"items": [], "next": null}'


@pytest.fixture(autouse=True)
def _kept(monkeypatch: pytest.MonkeyPatch) -> None:
    """Allow the server to keep connections alive."""
    monkeypatch.setattr(WebRequest, "protocol_version", "HTTP/1.1")


def test_a_hanging_server_times_out_once_and_not_per_pooled_connection(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(http_transport, "_TIMEOUT_SECONDS", 0.5)
    together, hangs, ends = threading.Barrier(5), threading.Event(), threading.Event()
    asked = []

    def answer(request: WebRequest) -> None:
        if hangs.is_set():
            asked.append(request.client_address)
            ends.wait(30)
        else:
            together.wait(30)
            request.reply(_NOTHING)

    with served(answer) as url, Memory(url, patience=0) as memory:
        threads = [threading.Thread(target=memory.list) for _ in range(5)]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
        hangs.set()
        with pytest.raises(Unavailable, match="is not responding"):
            memory.list()
        ends.set()
    assert len(asked) == 1


def test_closing_the_client_during_a_request_leaks_no_connection() -> None:
    sockets = []
    came, closed = threading.Event(), threading.Event()

    def answer(request: WebRequest) -> None:
        sockets.append(request.connection)
        came.set()
        closed.wait(30)
        request.reply(_NOTHING)

    async def use(url: str) -> None:
        async with AsyncMemory(url) as memory:
            asking = asyncio.create_task(memory.list())
            await asyncio.to_thread(came.wait, 30)
        closed.set()
        assert await asking == []
        with pytest.raises(Invalid, match="closed"):
            await memory.list()

    with served(answer) as url:
        asyncio.run(use(url))
        until(lambda: sockets[0].fileno() == -1)


def test_a_token_function_is_called_for_each_request() -> None:
    """Calling the function each time supports expiring tokens.

    Its errors propagate, and invalid tokens are not sent.
    """
    tokens = iter(["first", "second", "third", "", "no token"])
    seen = []

    def answer(request: WebRequest) -> None:
        seen.append(request.headers["authorization"])
        request.reply(_NOTHING)

    async def listed(url: str) -> None:
        async with AsyncMemory(url, token=lambda: next(tokens)) as memory:
            await memory.list()

    with served(answer) as url:
        with Memory(url, token=lambda: next(tokens)) as memory:
            memory.list()
            memory.list()
        asyncio.run(listed(url))
        with Memory(url, token=lambda: next(tokens)) as memory:
            memory.list()
            with pytest.raises(Invalid, match="invalid character"):
                memory.list()
            with pytest.raises(StopIteration):
                memory.list()
    assert seen == ["Bearer first", "Bearer second", "Bearer third", None]


def test_a_request_that_was_cut_off_is_repeated_with_a_renewed_token():
    tokens = iter(["expired", "renewed"] * 2)
    seen = []

    def answer(request: WebRequest) -> None:
        seen.append(request.headers["authorization"])
        if seen[-1] == "Bearer expired":
            request.close_connection = True
        else:
            request.reply(_NOTHING)

    async def listed(url: str) -> None:
        async with AsyncMemory(url, token=lambda: next(tokens)) as memory:
            await memory.list()

    with served(answer) as url:
        with Memory(url, token=lambda: next(tokens)) as memory:
            memory.list()
        asyncio.run(listed(url))
    assert seen == ["Bearer expired", "Bearer renewed"] * 2


def test_each_event_loop_reuses_one_connection_and_closes_it_on_shutdown():
    sockets = set()

    def answer(request):
        sockets.add(request.connection)
        request.reply(_NOTHING)

    async def use(memory):
        return [await memory.list() for _ in range(3)]

    with served(answer) as url:
        memory = AsyncMemory(url)
        asyncio.run(use(memory))
        asyncio.run(use(memory))
        until(lambda: [one.fileno() for one in sockets] == [-1, -1])


def test_cancelling_a_call_ends_its_request():
    came, hung_up = threading.Event(), threading.Event()

    def answer(request):
        came.set()
        if request.rfile.read(1) == b"":
            hung_up.set()

    async def use(url):
        async with AsyncMemory(url) as memory:
            call = asyncio.create_task(memory.list())
            await asyncio.to_thread(came.wait, 30)
            call.cancel()
            assert await asyncio.to_thread(hung_up.wait, 30)

    with served(answer) as url:
        asyncio.run(use(url))


@pytest.mark.parametrize(
    ("body", "error"),
    [
        (b"404 page not found", Unavailable),
        (b'{"detail": "Not Found"}', Unavailable),
        (b'{"error": {"code": "404", "message": "Resource not found"}}', Unavailable),
        (b'{"error": {"code": "404", "message": "there is nothing at this path"}}', Unavailable),
        (b'{"type": "about:blank", "status": 404, "detail": "there is nothing at this path"}', Unavailable),
        (b'{"type": "about:blank", "status": 404, "detail": "there is no memory", "reason": "not-found"}', NotFound),
    ],
)
def test_only_a_404_from_mnemolog_means_not_found(body, error):
    with (
        served(lambda request: request.reply(body, 404)) as url,
        Memory(url) as memory,
        pytest.raises(error, match=url if error is Unavailable else "no memory"),
    ):
        memory.get("one")


def test_a_proxy_is_used_except_for_localhost(monkeypatch):
    seen = []

    def answer(request):
        seen.append((request.path.partition("?")[0], request.headers["user-agent"].partition("/")[0]))
        request.reply(_NOTHING)

    with served(answer) as url:
        monkeypatch.setenv("http_proxy", url)
        monkeypatch.setenv("no_proxy", "")
        monkeypatch.setenv("all_proxy", url.replace("http", "socks"))
        for server in ("http://memory.invalid", url):
            with Memory(server) as memory:
                memory.conversation("..", user="ann").messages()
    path = "/conversations/%2E%2E/messages"
    assert seen == [(f"http://memory.invalid{path}", "mnemolog"), (path, "mnemolog")]


def test_the_no_proxy_variable_accepts_names_and_networks(monkeypatch):
    monkeypatch.setenv("https_proxy", "proxy.invalid:3128")
    monkeypatch.setenv("no_proxy", ".svc.invalid, 192.0.2.0/25")
    hosts = ("memory.svc.invalid", "192.0.2.1", "[::1]", "localhost", "192.0.2.200", "memory.invalid")
    chosen = [http_client._find_proxy(httpx2.URL(f"https://{host}:8443")) for host in hosts]
    assert chosen == [None] * 4 + ["http://proxy.invalid:3128"] * 2


def test_a_private_certificate_authority_is_trusted_only_when_configured(tmp_path, monkeypatch):
    authority, tls = Authority(tmp_path), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(authority.server().both)
    with served(lambda request: request.reply(_NOTHING), tls) as url:
        with Memory(url) as memory, pytest.raises(Unavailable, match="CERTIFICATE_VERIFY_FAILED"):
            memory.list()
        assert asyncio.run(AsyncMemory(url, verify=authority.ca).list()) == []
        with pytest.raises(Invalid, match="PEM"):
            Memory(url, verify=tmp_path / "missing")
        monkeypatch.setenv("SSL_CERT_FILE", str(authority.ca))
        with Memory(url) as memory:
            assert memory.list() == []


def test_a_garbage_collected_client_leaks_no_connection():
    sockets = []

    def answer(request):
        sockets.append(request.connection)
        request.reply(_NOTHING)

    with served(answer) as url:
        for _ in range(3):
            asyncio.run(AsyncMemory(url).list())
        until(lambda: [one.fileno() for one in sockets] == [-1] * 3)


def test_a_redirect_is_reported_and_not_followed():
    with (
        served(lambda request: request.reply(b"", 308, location="/elsewhere")) as url,
        Memory(url) as memory,
        pytest.raises(Invalid, match="/elsewhere"),
    ):
        memory.list()

"""A hanging or slow server costs one timeout, is then skipped, and is used again once it responds."""

import asyncio
import contextlib

import pytest

from mnemolog.domain.values.errors import Unavailable
from mnemolog.projections.circuit_breaker import share_wait_budget
from mnemolog.projections.qdrant_index.client import connect as connect_qdrant
from mnemolog.projections.qdrant_index.client import translate_errors
from mnemolog.projections.qdrant_index.guard import QdrantGuard
from mnemolog.projections.redis_store.client import connect
from mnemolog.projections.redis_store.transport import RedisTransport
from tests.support.store_story import story

pytestmark = pytest.mark.unit
TIMEOUT = 2.0


class Server(contextlib.AsyncExitStack):
    """A server that records requests and sends a fixed reply while it is awake."""

    def __init__(self, reply):
        super().__init__()
        self.requests, self.awake, self._reply = [], asyncio.Event(), reply

    async def __aenter__(self):
        server = await asyncio.start_server(self._serve, "127.0.0.1", 0)
        self.address = "{}:{}".format(*server.sockets[0].getsockname())
        self.callback(server.close)
        self.callback(self.awake.set)
        self.awake.set()
        return self

    async def _serve(self, reader, writer):
        with contextlib.closing(writer), contextlib.suppress(ConnectionError, asyncio.CancelledError):
            while request := await reader.read(65_536):
                self.requests.append(request)
                await self.awake.wait()
                writer.write(self._reply(request))

    def count(self, word):
        return sum(word in request for request in self.requests)


async def check_outage(server, call):
    """Check that calls fail fast while the server hangs and resume afterwards. `call` must send the word `wanted`."""
    await call()
    server.awake.clear()
    for _ in range(5):
        with pytest.raises(Unavailable, match=r"timed out|not answer in time"):
            await call()
    assert server.count(b"wanted") == 2
    await asyncio.sleep(TIMEOUT)  # The first probe has timed out by now.
    refused = asyncio.create_task(call())
    await asyncio.sleep(0)
    assert isinstance(refused.exception(), Unavailable)
    server.awake.set()
    async with asyncio.timeout(60):
        while server.count(b"wanted") == 2:
            with contextlib.suppress(Unavailable):
                await call()
            await asyncio.sleep(0.01)


@story
async def test_the_circuit_breaker_sends_only_one_request_to_a_hanging_redis():
    async with Server(lambda request: b"+OK\r\n" * request.count(b"*")) as server:
        transport = RedisTransport(connect(f"redis://{server.address}"), TIMEOUT)
        server.push_async_callback(transport.close)
        await check_outage(server, lambda: transport.ask(("GET", "wanted")))


@story
async def test_the_circuit_breaker_sends_only_one_request_to_a_hanging_qdrant():
    body = b'{"result": {"exists": true}}'
    reply = b"HTTP/1.1 200 OK\r\ncontent-length: %d\r\n\r\n%s" % (len(body), body)
    async with Server(lambda _: reply) as server:
        client = connect_qdrant(f"http://{server.address}", trust_env=False)

        async def ask(name):
            with translate_errors():
                await client.collection_exists(name)

        await ask("first")  # The first call imports modules, which must not count.
        guard = QdrantGuard(lambda: ask("probe"), TIMEOUT)
        client.http.client.add_middleware(guard)
        server.push_async_callback(client.close)
        server.push_async_callback(guard.stop)
        await check_outage(server, lambda: ask("wanted"))


@story
async def test_a_searchs_calls_share_one_time_limit_and_overlapping_calls_count_once(monkeypatch):
    """No single call times out, so the server is not treated as hanging and other searches continue."""
    now = 0.0
    monkeypatch.setattr("mnemolog.projections.circuit_breaker.monotonic", lambda: now)
    guard = QdrantGuard(asyncio.Event().wait, 50)

    async def answer_at(time):
        nonlocal now
        await asyncio.sleep(0)
        now = time

    with share_wait_budget():
        await asyncio.gather(*(guard(20, answer_at) for _ in range(9)))
        now = 1_000.0  # Idle time between calls does not count.
        await guard(1_020, answer_at)
        await guard(1_040, answer_at)
        with pytest.raises(Unavailable, match="in time"):
            await guard(1_060, answer_at)
    await guard(1_060, answer_at)


@story
async def test_waiting_for_a_connection_to_a_hanging_redis_adds_no_second_timeout():
    """The only connection becomes free when the first request times out, and the second would then connect anew."""
    async with Server(lambda request: b"+OK\r\n" * request.count(b"*")) as server:
        transport = RedisTransport(connect(f"redis://{server.address}", connections=1, timeout=TIMEOUT), TIMEOUT)
        server.push_async_callback(transport.close)
        await transport.ask(("GET", "first"))
        server.awake.clear()
        first = asyncio.create_task(transport.ask(("GET", "first")))
        await asyncio.sleep(TIMEOUT / 4)
        second = asyncio.create_task(transport.ask(("GET", "second")))
        await asyncio.sleep(0)
        await asyncio.wait([second], timeout=1.5 * TIMEOUT)
        assert second.done()
        assert [type(task.exception()) for task in (first, second)] == [Unavailable] * 2

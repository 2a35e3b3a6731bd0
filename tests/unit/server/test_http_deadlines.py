"""An incomplete request times out, and a complete one is never cut off."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress

import pytest
import uvicorn
from starlette.requests import ClientDisconnect, Request
from starlette.responses import PlainTextResponse
from starlette.types import Receive, Scope, Send
from uvicorn.server import ServerState

from mnemolog.server import http_server
from mnemolog.server.http_server import Heads

pytestmark = pytest.mark.unit
WHOLE = b"POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 4\r\n\r\nbody"
Streams = tuple[asyncio.StreamReader, asyncio.StreamWriter]


async def echo(scope: Scope, receive: Receive, send: Send) -> None:
    """Echo the request body."""
    with suppress(ClientDisconnect):
        await PlainTextResponse(await Request(scope, receive).body())(scope, receive, send)


def served(story: Callable[[Streams, list[Heads]], Awaitable[None]]) -> None:
    """Run a scenario over one connection to a new server, within 20 seconds."""

    async def run() -> None:
        config = uvicorn.Config(echo, http=Heads, log_config=None, lifespan="off")
        config.load()
        made: list[Heads] = []

        def protocol() -> Heads:
            made.append(Heads(config, ServerState(), {}))
            return made[-1]

        async with await asyncio.get_running_loop().create_server(protocol, "127.0.0.1", 0) as server:
            reader, writer = await asyncio.open_connection(*server.sockets[0].getsockname())
            async with asyncio.timeout(20):
                await story((reader, writer), made)
            writer.close()
            await writer.wait_closed()
            for one in made:
                one.transport.close()
            await asyncio.sleep(0)

    asyncio.run(run())


@pytest.mark.parametrize("sent", [0, 10, len(WHOLE) - 4, len(WHOLE) - 1])
def test_an_incomplete_request_times_out(sent: int, monkeypatch: pytest.MonkeyPatch) -> None:
    for name, seconds in (("HEAD_SECONDS", 0.05), ("BODY_SECONDS", 0.06), ("_KEEP_ALIVE_SECONDS", 0.07)):
        monkeypatch.setattr(http_server, name, seconds)

    async def story(streams: Streams, _: list[Heads]) -> None:
        reader, writer = streams
        writer.write(WHOLE[:sent])
        assert await reader.read() == b""

    served(story)


def test_no_deadline_runs_between_complete_requests() -> None:

    async def story(streams: Streams, made: list[Heads]) -> None:
        reader, writer = streams
        for pieces in ([WHOLE], [WHOLE[:10], WHOLE[10:50], WHOLE[50:]]):
            for piece in pieces:
                writer.write(piece)
                await writer.drain()
            assert (await reader.readuntil(b"\r\n\r\n")).startswith(b"HTTP/1.1 200")
            assert await reader.readexactly(4) == b"body"
            assert made[0]._late is None

    served(story)

"""What the chat route adds to a model's answer: `python -m bench.chat`.

A scripted model on loopback streams its events at once, so all time beyond a direct call is the route's.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import os
import re
import sys
import tempfile
import time
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from pathlib import Path
from statistics import median

import httpx2

from bench.core import resident
from bench.tables import format_number, format_table
from mnemolog.http_client import create_async_client
from mnemolog.process.server_process import ServerProcess

_WORD = "word "
_ANSWER_EVENTS = 200
_HISTORY_TURNS = 10
_TIMEOUT_SECONDS = 600
_LENGTH = re.compile(rb"content-length: (\d+)", re.IGNORECASE)


def _format_event(delta: dict[str, str], finish_reason: str | None = None) -> bytes:
    chunk = {"id": "chatcmpl-0123456789", "object": "chat.completion.chunk", "model": "scripted"}
    choices = [{"index": 0, "delta": delta, "finish_reason": finish_reason}]
    return f"data: {json.dumps({**chunk, 'choices': choices})}\n\n".encode()


async def _answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    """Stream as many events as each request's `max_tokens` says, on a connection that stays open."""
    with suppress(asyncio.IncompleteReadError, ConnectionError):
        while length := _LENGTH.search(await reader.readuntil(b"\r\n\r\n")):
            count = json.loads(await reader.readexactly(int(length[1])))["max_tokens"]
            event, end = _format_event({"content": _WORD}), _format_event({}, "stop") + b"data: [DONE]\n\n"
            size = count * len(event) + len(end)
            writer.write(b"HTTP/1.1 200 OK\r\ncontent-type: text/event-stream\r\ncontent-length: %d\r\n\r\n" % size)
            for _ in range(count):
                writer.write(event)
                await writer.drain()
            writer.write(end)
    writer.close()


class _Caller:
    """Asks questions in chats of ten turns: directly, through the route, and as a turn over HTTP."""

    def __init__(self, client: httpx2.AsyncClient, server_url: str, model_url: str) -> None:
        self._client = client
        self._server_url = server_url
        self._model_url = model_url
        self._history = [
            {"role": role, "content": f"This is message {number} of the {role}, about tea and gardens."}
            for number in range(_HISTORY_TURNS)
            for role in ("user", "assistant")
        ]

    async def prepare(self, user: str) -> None:
        """Store a person's chat so far, and an earlier one to recall."""
        for name in ("earlier", "chat"):
            await self._post(f"/conversations/{name}/messages", user, messages=self._history)
        await self._post("/index", user)

    async def time_begin_turn(self, user: str) -> float:
        """Return the seconds of `begin_turn` over HTTP."""
        start_time = time.perf_counter()
        await self._post("/conversations/chat/turns", user, question=_make_question(user), window=8_000)
        return time.perf_counter() - start_time

    async def time_direct(self, user: str) -> float:
        """Return the seconds until the model's first event."""
        return await self._stream(f"{self._model_url}/chat/completions", user, _ANSWER_EVENTS)

    async def time_route(self, user: str, events: int = _ANSWER_EVENTS) -> float:
        """Return the seconds until the first event through the route."""
        return await self._stream(f"{self._server_url}/openai/v1/chat/completions", user, events)

    async def count_stored(self, user: str) -> int:
        """Return how many messages a person's chat has gained."""
        response = await self._client.get(f"{self._server_url}/conversations/chat/messages", params={"user": user})
        return len(response.json()["items"]) - len(self._history)

    async def _post(self, path: str, user: str, **fields: object) -> None:
        (await self._client.post(self._server_url + path, json={"user": user, **fields})).raise_for_status()

    async def _stream(self, url: str, user: str, events: int) -> float:
        messages = [*self._history, {"role": "user", "content": _make_question(user)}]
        body = {"messages": messages, "stream": True, "max_tokens": events}
        headers = {"mnemolog-user": user, "mnemolog-conversation": "chat"}
        start_time = time.perf_counter()
        async with self._client.stream("POST", url, json=body, headers=headers) as response:
            chunks = response.raise_for_status().aiter_bytes()
            await anext(chunks)
            seconds = time.perf_counter() - start_time
            async for _ in chunks:
                pass
        return seconds


def _make_question(user: str) -> str:
    return f"Which green tea goes well with a lemon cake in the garden of {user}?"


async def _compare_first_events(caller: _Caller, rounds: int) -> list[list[str]]:
    calls: dict[str, Callable[[str], Awaitable[float]]] = {
        "direct": caller.time_direct,
        "route": caller.time_route,
        "turn": caller.time_begin_turn,
    }
    seconds: dict[str, list[float]] = {name: [] for name in calls}
    for number in range(rounds + 1):
        for name, call in calls.items():
            await caller.prepare(f"{name}-{number}")
            seconds[name].append(await call(f"{name}-{number}"))
    direct, route, turn = (median(values[1:]) * 1e3 for values in seconds.values())
    return [
        ["The first event of a direct call, ms", format_number(direct)],
        ["The first event through the route, ms", format_number(route)],
        ["`begin_turn` over HTTP, ms", format_number(turn)],
        ["What the route adds, divided by `begin_turn`", f"{(route - direct) / turn:.2f}"],
    ]


async def _stream_at_once(caller: _Caller, count: int) -> list[list[str]]:
    users = [f"crowd-{number}" for number in range(count)]
    for user in users:
        await caller.prepare(user)
    start_time = time.perf_counter()
    await asyncio.gather(*map(caller.time_route, users))
    seconds = time.perf_counter() - start_time
    stored = [await caller.count_stored(user) for user in users].count(2)
    return [
        [f"{count} streams at once, seconds until all have ended", format_number(seconds)],
        ["Of these, the turns that are stored", str(stored)],
    ]


async def _measure_memory(caller: _Caller, pid: int, events: int) -> list[list[str]]:
    """Return the server's highest growth during a long stream, before its answer is stored and embedded."""
    await caller.prepare("long")
    before = resident(pid)
    sizes = []
    stream = asyncio.create_task(caller.time_route("long", events))
    while not stream.done():
        sizes.append(resident(pid))
        await asyncio.wait([stream], timeout=0.02)
    await stream
    megabytes = events * len(_format_event({"content": _WORD})) / 2**20
    growth = max(sizes[: -len(sizes) // 10 or None], default=before) - before
    return [[f"The server's growth during a stream of {format_number(megabytes)} MiB, MiB", f"{growth:.1f}"]]


async def _measure(options: argparse.Namespace, folder: Path) -> list[list[str]]:
    async with await asyncio.start_server(_answer, "127.0.0.1", 0, backlog=1_000) as model:
        model_url = f"http://127.0.0.1:{model.sockets[0].getsockname()[1]}/v1"
        environment = os.environ | {"MNEMOLOG_CHAT_URL": model_url}
        server = ServerProcess(folder / "data", "--no-auth", environment=environment)
        try:
            async with create_async_client(server.wait_ready().url, timeout=_TIMEOUT_SECONDS) as client:
                caller = _Caller(client, server.url, model_url)
                return [
                    *await _compare_first_events(caller, options.rounds),
                    *await _measure_memory(caller, server.pid, options.events),
                    *await _stream_at_once(caller, options.streams),
                ]
        finally:
            await asyncio.to_thread(server.stop)


def main(arguments: Sequence[str] | None = None) -> None:
    """Print the figures."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=30, help="how many first events to time")
    parser.add_argument("--streams", type=int, default=100, help="how many streams run at once")
    parser.add_argument("--events", type=int, default=200_000, help="the events of the long stream")
    with tempfile.TemporaryDirectory() as folder:
        rows = asyncio.run(_measure(parser.parse_args(arguments), Path(folder)))
    sys.stdout.write(format_table(["The chat route", "Measured"], rows))


if __name__ == "__main__":
    main()

"""What the chat route adds to a model's answer: `python -m bench.chat`.

A scripted model on loopback streams its events at once, so all time beyond a direct call is the route's.

Each question comes from a new user with ten earlier turns. CPU time covers all server threads, and needs Linux.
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
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager, suppress
from functools import partial
from pathlib import Path
from statistics import median
from typing import NamedTuple

import httpx2

from bench.core import resident
from bench.tables import format_number, format_table
from mnemolog.http_client import create_async_client
from mnemolog.process.server_process import ServerProcess

_WORD = "word "
_ANSWER_EVENTS = 200
_HISTORY_TURNS = 10
_TIMEOUT_SECONDS = 600
_SETTLING_SECONDS = 0.1
_LENGTH = re.compile(rb"content-length: (\d+)", re.IGNORECASE)


class _Cost(NamedTuple):
    """The time that a caller has waited, and the server's CPU time meanwhile."""

    wall: float
    cpu: float


def read_cpu_seconds(pid: int) -> float:
    """Return the CPU time of a process's threads (Linux; 0 elsewhere). Its `stat` counts only in steps of 10 ms."""
    nanoseconds = 0
    for path in Path(f"/proc/{pid}/task").glob("*/schedstat"):
        with suppress(OSError):  # The thread has ended.
            nanoseconds += int(path.read_text("ascii").split()[0])
    return nanoseconds / 1e9


def _format_event(delta: dict[str, str], finish_reason: str | None = None) -> bytes:
    chunk = {"id": "chatcmpl-0123456789", "object": "chat.completion.chunk", "model": "scripted"}
    choices = [{"index": 0, "delta": delta, "finish_reason": finish_reason}]
    return f"data: {json.dumps({**chunk, 'choices': choices})}\n\n".encode()


async def _answer(may_end: asyncio.Event, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    """Stream as many events as each request's `max_tokens` says, and the last one when `may_end` is set."""
    with suppress(asyncio.IncompleteReadError, ConnectionError):
        while length := _LENGTH.search(await reader.readuntil(b"\r\n\r\n")):
            count = json.loads(await reader.readexactly(int(length[1])))["max_tokens"]
            event, end = _format_event({"content": _WORD}), _format_event({}, "stop") + b"data: [DONE]\n\n"
            size = count * len(event) + len(end)
            writer.write(b"HTTP/1.1 200 OK\r\ncontent-type: text/event-stream\r\ncontent-length: %d\r\n\r\n" % size)
            for _ in range(count):
                writer.write(event)
                await writer.drain()
            await may_end.wait()
            writer.write(end)
    writer.close()


class _Caller:
    """Asks questions in chats of ten turns: directly, through the route, and as a turn over HTTP."""

    def __init__(
        self, client: httpx2.AsyncClient, server: ServerProcess, model_url: str, may_end: asyncio.Event
    ) -> None:
        self._client = client
        self._server_url = server.url
        self._pid = server.pid
        self._direct_url = f"{model_url}/chat/completions"
        self._route_url = f"{server.url}/openai/v1/chat/completions"
        self._may_end = may_end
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

    async def time_begin_turn(self, user: str) -> _Cost:
        """Return the milliseconds of `begin_turn` over HTTP."""
        stop_clocks = self._start_clocks()
        await self._post("/conversations/chat/turns", user, question=_make_question(user), window=8_000)
        return stop_clocks()

    async def time_direct(self, user: str) -> _Cost:
        """Return the milliseconds until the model's first event."""
        return await self._time_first_event(self._direct_url, user)

    async def time_route(self, user: str) -> _Cost:
        """Return the milliseconds until the first event through the route."""
        return await self._time_first_event(self._route_url, user)

    async def ask(self, user: str) -> None:
        """Read a whole answer through the route."""
        async with self._stream(self._route_url, user, _ANSWER_EVENTS):
            pass

    async def measure_growth(self, user: str, events: int) -> float:
        """Return the MiB that the server's resident memory has gained before the last event of a stream."""
        before = resident(self._pid)
        remaining = events * len(_format_event({"content": _WORD}))
        self._may_end.clear()
        async with self._stream(self._route_url, user, events) as chunks:
            while remaining:
                remaining -= len(await anext(chunks))
            return resident(self._pid) - before

    async def count_stored(self, user: str) -> int:
        """Return how many messages a person's chat has gained."""
        response = await self._client.get(f"{self._server_url}/conversations/chat/messages", params={"user": user})
        return len(response.json()["items"]) - len(self._history)

    async def _post(self, path: str, user: str, **fields: object) -> None:
        (await self._client.post(self._server_url + path, json={"user": user, **fields})).raise_for_status()

    def _start_clocks(self) -> Callable[[], _Cost]:
        start_cpu, start_time = read_cpu_seconds(self._pid), time.perf_counter()
        return lambda: _Cost((time.perf_counter() - start_time) * 1e3, (read_cpu_seconds(self._pid) - start_cpu) * 1e3)

    async def _time_first_event(self, url: str, user: str) -> _Cost:
        self._may_end.clear()  # Otherwise the CPU time could include the storing of the answer.
        stop_clocks = self._start_clocks()
        async with self._stream(url, user, _ANSWER_EVENTS) as chunks:
            await anext(chunks)
            return stop_clocks()

    @asynccontextmanager
    async def _stream(self, url: str, user: str, events: int) -> AsyncIterator[AsyncIterator[bytes]]:
        """Yield the chunks of an answer. Afterwards, let the model end it, and read the rest."""
        messages = [*self._history, {"role": "user", "content": _make_question(user)}]
        body = {"messages": messages, "stream": True, "max_tokens": events}
        headers = {"mnemolog-user": user, "mnemolog-conversation": "chat"}
        async with self._client.stream("POST", url, json=body, headers=headers) as response:
            chunks = response.raise_for_status().aiter_bytes()
            yield chunks
            self._may_end.set()
            async for _ in chunks:
                pass


def _make_question(user: str) -> str:
    return f"Which green tea goes well with a lemon cake in the garden of {user}?"


async def _compare_first_events(caller: _Caller, rounds: int) -> list[list[str]]:
    calls: list[Callable[[str], Awaitable[_Cost]]] = [caller.time_direct, caller.time_route, caller.time_begin_turn]
    costs: list[list[_Cost]] = [[] for _ in calls]
    for number in range(rounds + 1):
        for step in range(len(calls)):
            nth = (number + step) % len(calls)
            user = f"person-{number}-{nth}"
            if calls[nth] != caller.time_direct:
                await caller.prepare(user)
            await asyncio.sleep(_SETTLING_SECONDS)
            costs[nth].append(await calls[nth](user))
    direct, route, turn = (_Cost(*map(median, zip(*values[1:], strict=True))) for values in costs)
    added = _Cost((route.wall - direct.wall) / turn.wall, route.cpu / turn.cpu if turn.cpu else 0)
    return [
        ["The first event of a direct call, ms", format_number(direct.wall)],
        ["The first event through the route, ms (server's CPU)", _format_cost(route)],
        ["`begin_turn` over HTTP, ms (server's CPU)", _format_cost(turn)],
        ["What the route adds, divided by `begin_turn` (in CPU)", f"{added.wall:.2f} ({added.cpu:.2f})"],
    ]


def _format_cost(cost: _Cost) -> str:
    return f"{format_number(cost.wall)} ({format_number(cost.cpu)})"


async def _stream_at_once(caller: _Caller, pid: int, count: int) -> list[list[str]]:
    users = [f"crowd-{number}" for number in range(count)]
    for user in users:
        await caller.prepare(user)
    start_cpu, start_time = read_cpu_seconds(pid), time.perf_counter()
    await asyncio.gather(*map(caller.ask, users))
    seconds = _Cost(time.perf_counter() - start_time, read_cpu_seconds(pid) - start_cpu)
    stored = [await caller.count_stored(user) for user in users].count(2)
    return [
        [f"{count} streams at once, seconds until all have ended (server's CPU)", _format_cost(seconds)],
        ["Of these, the turns that are stored", str(stored)],
    ]


async def _measure_memory(caller: _Caller, events: int) -> list[list[str]]:
    await caller.prepare("long")
    growth = await caller.measure_growth("long", events)
    stream, text = (format_number(events * len(part) / 2**20) for part in (_format_event({"content": _WORD}), _WORD))
    return [[f"The server's growth during a stream of {stream} MiB with {text} MiB of text, MiB", f"{growth:.0f}"]]


async def _measure(options: argparse.Namespace, folder: Path) -> list[list[str]]:
    may_end = asyncio.Event()
    async with await asyncio.start_server(partial(_answer, may_end), "127.0.0.1", 0, backlog=1_000) as model:
        model_url = f"http://127.0.0.1:{model.sockets[0].getsockname()[1]}/v1"
        environment = os.environ | {"MNEMOLOG_CHAT_URL": model_url}
        server = ServerProcess(folder / "data", "--no-auth", environment=environment)
        try:
            async with create_async_client(server.wait_ready().url, timeout=_TIMEOUT_SECONDS) as client:
                caller = _Caller(client, server, model_url, may_end)
                return [
                    *await _compare_first_events(caller, options.rounds),
                    *await _measure_memory(caller, options.events),
                    *await _stream_at_once(caller, server.pid, options.streams),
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

"""Three MCP clients, a web app and the CLI share one folder while its owning process is killed repeatedly."""

import itertools
import json
import os
import signal
import socket
import subprocess
import sys
import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

import httpx
import pytest

from mnemolog import Memory
from mnemolog.files import FileLock
from tests.support.waiting import until

pytestmark = pytest.mark.system
KILLS = 20
MNEMOLOG = [sys.executable, "-m", "mnemolog.runtime.cli"]
APP = """
from mnemolog import AsyncMemory

memory = AsyncMemory("memory")

async def app(scope, receive, send):
    await memory.add(scope["path"][1:], user="ann")
    draft = await memory.add("draft", user="bob")
    await memory.update(draft.id, text="changed")
    await memory.delete(draft.id)
    await send({"type": "http.response.start", "status": 204})
    await send({"type": "http.response.body"})
"""


def use_mcp(texts):
    """Yield the acknowledged texts. A request may only go unanswered if its process was killed."""
    command = [*MNEMOLOG, "mcp", "--data", "memory", "--user", "ann"]
    hello = {"protocolVersion": "2025-06-18", "capabilities": {}, "clientInfo": {"name": "test", "version": "1"}}

    def ask(method, params):
        process.stdin.write(
            json.dumps({"jsonrpc": "2.0", "id": 1, "method": method, "params": params}).encode() + b"\n"
        )
        return json.loads(process.stdout.readline())["result"]

    while True:
        with (
            subprocess.Popen(command, bufsize=0, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process,
            suppress(BrokenPipeError, json.JSONDecodeError),
        ):
            ask("initialize", hello)
            process.stdin.write(b'{"jsonrpc": "2.0", "method": "notifications/initialized"}\n')
            for text in texts:
                result = ask("tools/call", {"name": "add_memory", "arguments": {"text": text}})
                assert not result.get("isError"), result
                yield text
            return
        assert process.returncode == -signal.SIGKILL


def use_web(texts, port):
    with httpx.Client(timeout=120, headers={"connection": "close"}) as client:
        for text in texts:
            with suppress(httpx.RemoteProtocolError, httpx.ReadError):
                client.post(f"http://127.0.0.1:{port}/{text}").raise_for_status()
                yield text


def use_shell(texts):
    for text in texts:
        Path("export.json").write_text(json.dumps([{"id": text, "memory": text}]))
        done = subprocess.run([*MNEMOLOG, "import", "export.json", "--user", "ann", "--data", "memory"], check=False)
        assert done.returncode in {0, -signal.SIGKILL}
        if not done.returncode:
            yield text


@pytest.mark.timeout(900)
def test_killing_the_process_that_owns_the_folder_loses_and_duplicates_nothing(tmp_path, monkeypatch):
    monkeypatch.setenv("MNEMOLOG_MODEL", "hashing")
    monkeypatch.chdir(tmp_path)
    (tmp_path / "app.py").write_text(APP)
    lock, acknowledged, stopping = FileLock(tmp_path / "memory/sequencing.lock"), [], threading.Event()

    def write(name, use, *arguments):
        texts = (f"{name}-{n}" for n in itertools.takewhile(lambda _: not stopping.is_set(), itertools.count()))
        for text in use(texts, *arguments):
            acknowledged.append(text)  # noqa: PERF402 -- the test reads this list concurrently

    with socket.create_server(("127.0.0.1", 0)) as listening:
        options = f"app:app --workers 4 --lifespan off --log-level error --fd {listening.fileno()}"
        web = subprocess.Popen([sys.executable, "-m", "uvicorn", *options.split()], pass_fds=[listening.fileno()])
        users = [[use_mcp]] * 3 + [[use_web, listening.getsockname()[1]]] * 4 + [[use_shell]]
    threads = ThreadPoolExecutor(len(users))
    writers = [threads.submit(write, name, *user) for name, user in enumerate(users)]
    try:
        until(lambda: len({text[0] for text in acknowledged}) == len(users))
        killed = set()
        while len(killed) < KILLS and not any(writer.done() for writer in writers):
            goal = len(acknowledged) + 2 * len(users)
            until(lambda goal=goal: len(acknowledged) > goal)
            with suppress(ProcessLookupError):  # the shell command has already exited
                os.kill(holder := int(lock.read_label().split()[1]), signal.SIGKILL)
                killed.add(holder)
    finally:
        stopping.set()
        threads.shutdown()
        web.terminate()
        web.wait()
    for writer in writers:
        writer.result()
    with Memory("memory") as memory:
        page = memory.list(user="ann")
        stored = Counter(entry.text for entry in page)
        while page.next:
            page = memory.list(user="ann", after=page.next)
            stored.update(entry.text for entry in page)
        assert memory.search(acknowledged[-1], user="ann")[0].text == acknowledged[-1]
    assert set(stored) >= set(acknowledged)
    assert set(stored.values()) == {1}
    subprocess.run([*MNEMOLOG, "audit", "verify", "--data", "memory"], check=True)

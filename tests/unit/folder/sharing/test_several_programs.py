"""Tests for several programs sharing one data folder."""

import asyncio
import itertools
import json
import os
import re
import shutil
import signal
import socket
import sqlite3
import subprocess
import sys
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import ExitStack, closing

import httpx
import pytest

from mnemolog.client import AsyncMemory, FolderInUse, Invalid, Memory, Unavailable
from mnemolog.folder.sharing import protocol
from mnemolog.folder.sharing.guest import Guest
from mnemolog.folder.sharing.listener import Listener
from mnemolog.folder.sharing.protocol import Call, Connection, Greeting, HolderGone, HolderReply
from mnemolog.process.server_process import run_json

pytestmark = pytest.mark.unit
posix = pytest.mark.skipif(sys.platform == "win32", reason="needs forks, signals, or deleting open files")
OPEN = "import os, sys\nfrom mnemolog import Memory\nmemory = Memory(sys.argv[1])\n"
HOLD = OPEN + "memory.add('first', user='ann'); print(flush=True); sys.stdin.read()"


@pytest.fixture
def folder(tmp_path, monkeypatch):
    """Return a path that is too long for a socket."""
    monkeypatch.setenv("MNEMOLOG_MODEL", "hashing")
    return tmp_path / ("ü " * 20 + "memory")


@pytest.fixture
def start(folder):
    """Start Python with the folder as its last argument, and wait for its first line."""
    with ExitStack() as processes:

        def start(*arguments):
            pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
            process = processes.enter_context(subprocess.Popen([sys.executable, *arguments, folder], **pipes))
            processes.callback(process.kill)
            process.first_line = process.stdout.readline().decode(errors="replace")
            assert process.first_line
            return process

        yield start


def list_texts(memory):
    return sorted(entry.text for entry in memory.list(user="ann", limit=1000))


def search_files(folder, text):
    return [path.name for path in folder.glob("*.db*") if not path.name.endswith("shm") and text in path.read_bytes()]


def test_a_second_process_takes_over_when_the_folder_owner_is_killed_mid_call(folder, start):
    holder = start("-c", HOLD)
    texts = [f"note {n:03}" for n in range(60)]
    with Memory(folder) as memory, ThreadPoolExecutor(6) as threads:
        for n, _ in enumerate(threads.map(lambda text: memory.add(text, user="ann"), texts)):
            if n == 20:
                holder.kill()
        assert list_texts(memory) == ["first", *texts]
        assert memory.search("first", user="ann", mode="meaning")[0].text == "first"
    with closing(sqlite3.connect(folder / "mnemolog.db")) as database:
        assert database.execute("SELECT count(*) FROM facts WHERE stream LIKE '%/memory/%'").fetchone() == (61,)


def test_a_process_that_joins_an_open_folder_imports_no_server_dependencies(folder, start):
    report = "print(memory.search('tea', user='ann')[0].text, {'numpy', 'sqlite3', 'starlette'} & set(sys.modules))"
    with Memory(folder) as memory:
        memory.add("tea", user="ann")
        assert start("-c", OPEN + report).first_line.strip() == "tea set()"


@pytest.mark.parametrize("killed", [False, pytest.param(True, marks=pytest.mark.slow)])
def test_data_erased_by_a_connected_process_is_gone_from_disk_after_it_closes(folder, start, killed):
    holder = start("-c", HOLD)

    async def forget():
        async with AsyncMemory(folder) as memory:
            await memory.add_many([{"text": f"zebra {n}"} for n in range(200)], user="bob")
            assert search_files(folder, b"zebra")
            await memory.forget(user="bob")
            if killed:
                holder.kill()

    asyncio.run(forget())
    holder.kill()
    assert search_files(folder, b"zebra") == []


@posix
def test_an_incompatible_or_suspended_folder_owner_is_reported_and_keeps_the_lock(folder, start, monkeypatch):
    holder = start("-c", HOLD)
    with pytest.raises(FolderInUse, match="model hashing, not other"):
        Memory(folder, model="other")
    with pytest.raises(FolderInUse, match="cannot open it with exclusive"):
        Memory(folder, exclusive=True)
    with monkeypatch.context() as patch:
        patch.setattr(protocol, "_PROTOCOL", 0)
        with pytest.raises(FolderInUse, match="the same version"):
            Memory(folder)
    holder.send_signal(signal.SIGSTOP)
    with pytest.raises(FolderInUse, match=rf"process {holder.pid} .* suspended"):
        Memory(folder, patience=0)
    holder.send_signal(signal.SIGCONT)
    with Memory(folder) as memory:
        assert list_texts(memory) == ["first"]


@posix
def test_a_forked_process_connects_to_the_folder_and_outlives_its_parent(folder, start):
    program = """
memory.add("parent", user="ann")
memory.search("parent", user="ann")
if not os.fork():
    memory.add("brief", user="ann")
    sys.exit()
os.wait()
if os.fork():
    os.wait()
memory.add("child", user="ann")
os.kill(os.getppid(), 9)
memory.add("orphan", user="ann")
print(*sorted(hit.text for hit in memory.search("parent", user="ann", mode="meaning")), flush=True)
"""
    parent = start("-c", OPEN + program)
    assert parent.first_line == "brief child orphan parent\n"
    assert parent.stdout.read() == b""
    Memory(folder, exclusive=True).close()


@pytest.mark.slow
def test_gevent_greenlets_can_share_a_memory_client(start):
    pytest.importorskip("gevent")
    program = """
gevent.joinall([gevent.spawn(memory.add, f"tea {n}", user="ann") for n in range(20)], raise_error=True)
print(len(memory.search("tea", user="ann", limit=50)), flush=True)
"""
    process = start("-c", f"import gevent.monkey; gevent.monkey.patch_all()\n{OPEN}{program}")
    assert (process.first_line.strip(), process.wait()) == ("20", 0)


@pytest.mark.slow
def test_a_memory_can_be_garbage_collected_while_another_is_being_opened(start):
    program = """
import gc
from mnemolog.folder.sharing import holder
gc.disable()
memory.cycle, build = memory, holder.EmbeddedApplication
del memory
holder.EmbeddedApplication = lambda *arguments: (gc.collect(), build(*arguments))[1]
print(Memory(sys.argv[1] + "2").add("tea", user="ann").text, flush=True)
"""
    process = start("-c", OPEN + program)
    assert (process.first_line.strip(), process.wait()) == ("tea", 0)


def test_a_server_takes_over_a_folder_from_a_program_and_shows_the_same_data(folder, start):
    with Memory(folder) as memory:
        server = start("-m", "mnemolog.runtime.cli", "serve", "--port", "0", "--data")
        url = re.search(r"http://\S+", server.first_line)[0]
        token = run_json("tokens", "create", "--data", str(folder))["token"]
        memory.add("by the folder", user="ann")
        with Memory(url, token=token) as remote:
            remote.add("by the server", user="ann")
            assert list_texts(remote) == ["by the folder", "by the server"]
        server.terminate()
        server.wait()
        assert list_texts(memory) == ["by the folder", "by the server"]


@pytest.mark.slow
def test_the_console_runs_without_a_server_and_exits_when_one_starts(folder, start):
    with Memory(folder) as memory:
        memory.add("tea", user="ann")
        console = start("-m", "mnemolog.runtime.cli", "console", "--data")
        lines = itertools.chain([console.first_line], map(bytes.decode, console.stdout))
        link = next(line for line in lines if "http://" in line).strip()
        assert "#once=" in link
        assert httpx.get(link, follow_redirects=True, timeout=60).status_code == 200
        start("-m", "mnemolog.runtime.cli", "serve", "--port", "0", "--data")
        assert console.wait() == 0
        assert list_texts(memory) == ["tea"]


@posix
def test_guarantee_9_a_removed_folder_rejects_writes_and_can_be_recreated(folder):
    with Memory(folder) as old:
        old.add("old", user="ann")
        old.search("old", user="ann")
        shutil.rmtree(folder.rename(folder.with_name("trash")))  # rename first: the index may be adding files
        with pytest.raises(Unavailable, match="was removed"):
            old.add("lost", user="ann")
        with Memory(folder) as new:
            new.add("new", user="ann")
    with Memory(folder) as memory:
        assert [hit.text for hit in memory.search("old", user="ann", mode="meaning")] == ["new"]


@posix
@pytest.mark.slow
def test_a_server_ends_when_its_folder_is_moved_away(folder, start):
    server = start("-m", "mnemolog.runtime.cli", "serve", "--no-auth", "--port", "0", "--data")
    with Memory(server.first_line.split()[2], patience=0) as memory:
        memory.add("kept", user="ann")
        folder.rename(folder.with_name("moved"))
        with pytest.raises(Unavailable):
            memory.add("lost", user="ann")
    assert server.wait() == 1


def test_the_only_tenant_stays_the_default_when_another_is_added(folder):
    with Memory(folder, tenant="acme") as acme:
        acme.add("of acme", user="ann")
        for other in ("acme-2", "local", "zeta"):
            with Memory(folder) as unnamed, Memory(folder, tenant=other) as named:
                named.add(other, user="ann")
                assert (list_texts(unnamed), list_texts(named)) == (["of acme"], [other])
        (folder / "tenant.sha256").unlink()  # as in a folder of version 0.1.0
        with Memory(folder) as unnamed:
            assert list_texts(unnamed) == ["local"]


@pytest.mark.parametrize("tenant", ["", " ", "a/", "a\0", "a" * 257])
def test_an_invalid_tenant_is_rejected(folder, tenant):
    with pytest.raises(Invalid, match="tenant"):
        Memory(folder, tenant=tenant)
    assert not folder.exists()


def test_a_tcp_port_serves_only_clients_that_can_read_the_secret(tmp_path, monkeypatch):
    monkeypatch.setattr(protocol, "SOCKET", "too long for a socket " * 6)
    calls, guest = [], Guest(tmp_path, "hashing")

    def echo(call):
        calls.append(call.operation)
        pending = Future()
        pending.set_result(HolderReply(200, call.arguments))
        return pending

    with closing(Listener(tmp_path, Greeting(protocol.get_version(), "hashing", None), echo)):
        assert sys.platform == "win32" or not (tmp_path / "channel").stat().st_mode & 0o077
        port = json.loads((tmp_path / "channel/address.json").read_bytes())["port"]
        with closing(Connection(socket.create_connection(("127.0.0.1", port)))) as stranger:
            with pytest.raises(ConnectionError):
                stranger.authenticate(b"another secret", as_holder=False)
            with pytest.raises(ConnectionError):
                stranger.receive()
        body = os.urandom(3 << 20)
        assert guest.call(Call("echo", arguments=body)).body == body
    with pytest.raises(HolderGone):
        guest.call(Call("late"))
    assert calls == ["echo"]

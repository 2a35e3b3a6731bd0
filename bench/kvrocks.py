"""Compare Redis and Kvrocks on turns from public chats: `python -m bench.kvrocks locomo10.json`.

It starts Kafka, plus a server, worker and gateway for each (Linux). Set `TEST_KVROCKS` if Kvrocks is not on the path.
See `README.md` for the method.
"""

from __future__ import annotations

import argparse
import asyncio
import itertools
import os
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import Any

import redis

from bench.core import resident
from bench.kafka_size import has_share, wait_until
from bench.recall.data import read_chats
from bench.rounds import Cost, run_rounds
from bench.tables import format_table
from deploy.stack.kafka import Broker, free_port
from mnemolog.client import Memory
from mnemolog.domain.values.topics import FACTS
from mnemolog.process.clock import now
from mnemolog.process.server_process import ServerProcess
from mnemolog.projections.redis_store.client import connect
from mnemolog.projections.redis_store.files import RedisFiles
from mnemolog.projections.redis_store.plan import name_release
from mnemolog.projections.redis_store.transport import RedisTransport
from mnemolog.projections.redis_store.versions import FIRST
from mnemolog.workers.log.kafka.cluster import Cluster
from tests.support.brokers import Kafka
from tests.support.files import find_files
from tests.support.killing.processes import Deployment, Node
from tests.support.redis_servers import KvrocksServer, RedisServer

_REDIS, _KVROCKS = "Redis", "Kvrocks"
_ROUNDS = 5
_CONVERSATION_TURNS = 10
_ERASED_WORD = "numbatquux"
_MIB = 1 << 20
_READ_COMMANDS: dict[bytes, tuple[Any, ...]] = {
    b"string": ("GET",),
    b"zset": ("ZRANGE", 0, -1, "WITHSCORES"),
    b"hash": ("HGETALL",),
    b"list": ("LRANGE", 0, -1),
}
_WRITE_COMMANDS = {b"string": "SET", b"zset": "ZADD", b"hash": "HSET", b"list": "RPUSH"}

Exchange = tuple[str, str]
StoredKey = tuple[bytes, bytes, Any]


class Side:
    """A deployment on one of the two servers."""

    def __init__(self, server: RedisServer, url: str, kafka: Kafka, folder: Path, exits: ExitStack) -> None:
        """Start a worker and a gateway; `exits` stops them."""
        folder.mkdir()
        self.server, self.url = server, url
        self.client: Any = exits.enter_context(redis.Redis.from_url(url, protocol=2, socket_timeout=600))
        deployment = Deployment(kafka, server, folder, ())
        self.cluster: Cluster = deployment.cluster
        self.prefix = f"{name_release(deployment.app)}:{FIRST}:"
        environment = deployment.environment | {
            "MNEMOLOG_REDIS": url,
            "MNEMOLOG_REDIS_REWRITE": "1",
            "MNEMOLOG_WRITE_WAIT": "55",
        }
        self.processes = exits.enter_context(ExitStack())
        self.worker = Node("all", folder / "worker", environment)
        self.worker.start()
        self.processes.callback(self.worker.stop)
        self.gateway = ServerProcess(folder / "gateway", "--no-auth", environment=environment)
        self.processes.callback(self.gateway.stop)

    def connect(self) -> None:
        """Wait until worker and gateway are ready."""
        wait_until(partial(has_share, self.worker))
        self.memory = self.processes.enter_context(Memory(self.gateway.wait_ready(300).url))

    def chat(self, people: Sequence[Sequence[Exchange]], round_: int) -> Cost:
        """Run a round of turns for all people concurrently. Return the CPU ms per turn, including block updates."""
        turns = len(people[0]) // (_ROUNDS + 1)

        def talk(person: int) -> None:
            for number in range(round_ * turns, (round_ + 1) * turns):
                question, reply = people[person][number]
                name = f"chat-{number // _CONVERSATION_TURNS}"
                self.memory.conversation(name, user=f"person-{person}").begin_turn(question).finish(reply)

        pids = {"store": [self.server.pid], "all": [self.server.pid, self.worker.pid, self.gateway.pid]}
        before = {name: _read_cpu_ms(group) for name, group in pids.items()}
        with ThreadPoolExecutor(len(people)) as threads:
            list(threads.map(talk, range(len(people))))
        queues = [f"{self.prefix}{{p{number}}}:block-queue" for number in range(self.cluster.partitions)]
        wait_until(lambda: not self.client.exists(*queues))
        return {name: (_read_cpu_ms(group) - before[name]) / turns / len(people) for name, group in pids.items()}

    def measure_bytes(self) -> int:
        """Return Redis's memory usage for the view keys, or Kvrocks's file size after compaction."""
        if self.server.name == _REDIS:
            keys = self.client.scan_iter(f"{self.prefix}*", 10_000)
            return sum(self._send([("MEMORY", "USAGE", key, "SAMPLES", 0) for key in keys]))
        self.rewrite_files()
        return int(self.client.info("keyspace")["used_db_size"])

    def time_erasure(self) -> float:
        """Return the seconds from forgetting a person until their text is gone from the server's files."""
        self.memory.conversation("pets", user="leaving").begin_turn(f"My pet is a {_ERASED_WORD}.").finish("Nice.")
        find_word = partial(find_files, self.server.folder, _ERASED_WORD.encode())
        wait_until(lambda: bool(find_word()))
        start_time = time.monotonic()
        self.memory.forget(user="leaving")
        while find_word():
            time.sleep(0.1)
        return time.monotonic() - start_time

    def rewrite_files(self) -> tuple[float, float]:
        """Rewrite the files as after an erasure. Return the elapsed and server CPU seconds."""

        async def rewrite() -> None:
            files = RedisFiles(connect(self.url), now, app="bench", pause=0.001)
            try:
                await files.record_drop()
                while not await files.step():  # noqa: ASYNC110 -- a projector's rewrite may be running
                    await asyncio.sleep(0.1)
            finally:
                await files.close()

        start_time, cpu_ms = time.monotonic(), _read_cpu_ms([self.server.pid])
        asyncio.run(rewrite())
        return time.monotonic() - start_time, (_read_cpu_ms([self.server.pid]) - cpu_ms) / 1_000

    def read_keys(self, prefix: str) -> list[StoredKey]:
        """Return all keys with this prefix, with the prefix removed."""
        keys = list(self.client.scan_iter(f"{prefix}*", 10_000))
        types = self._send([("TYPE", key) for key in keys])
        return list(zip((key[len(prefix) :] for key in keys), types, self.read_contents(keys, types), strict=True))

    def read_contents(self, keys: Sequence[bytes], types: Sequence[bytes]) -> list[Any]:
        """Return the whole content of each key."""
        commands = zip(keys, map(_READ_COMMANDS.__getitem__, types), strict=True)
        return self._send([(name, key, *arguments) for key, (name, *arguments) in commands])

    def write_keys(self, prefix: bytes, keys: Sequence[StoredKey]) -> None:
        """Write keys with another prefix."""
        commands = []
        for key, kind, content in keys:
            arguments = [content] if kind == b"string" else content[::-1] if kind == b"zset" else content
            commands.append((_WRITE_COMMANDS[kind], prefix + key, *arguments))
        self._send(commands)

    def _send(self, commands: Sequence[tuple[Any, ...]]) -> list[Any]:

        async def send() -> list[Any]:
            wire = RedisTransport(connect(self.url), 600)
            try:
                return await wire.ask(*commands)
            finally:
                await wire.close()

        return asyncio.run(send())


def _read_cpu_ms(pids: Sequence[int]) -> float:
    """Return the CPU time of processes and their exited children, which Redis uses for rewrites."""
    fields = (Path(f"/proc/{pid}/stat").read_text("ascii").rpartition(")")[2].split()[11:15] for pid in pids)
    return sum(map(int, itertools.chain(*fields))) * 1_000 / os.sysconf("SC_CLK_TCK")


def _read_people(path: Path, turns: int) -> Iterator[list[Exchange]]:
    for chat in itertools.chain(read_chats(path, tuning=True), read_chats(path, tuning=False)):
        texts = [message.text for message in chat.turns if message.text.strip()]
        if len(texts) >= 2 * turns:
            yield list(zip(texts[::2], texts[1::2], strict=False))[:turns]


def compare_turns(sides: dict[str, Side], people: Sequence[Sequence[Exchange]], broker: Broker) -> str:
    """Return a table of turn costs and erasure times."""
    turns = sum(map(len, people))
    characters = sum(len(question + reply) for person in people for question, reply in person) / turns
    empty = {name: side.measure_bytes() for name, side in sides.items()}
    costs = run_rounds({name: partial(side.chat, people) for name, side in sides.items()}, _ROUNDS, _REDIS)
    kept = [(side.measure_bytes() - empty[name]) / turns for name, side in sides.items()]
    facts = [
        sum(file.stat().st_size for file in broker.folder.glob(f"data/{side.cluster.topic(FACTS)}-*/*.log")) / turns
        for side in sides.values()
    ]
    seconds = [side.time_erasure() for side in sides.values()]
    rows = [
        ["CPU ms in the store", *(f"{cost['store']:.1f}" for cost in costs.values())],
        ["CPU ms in store, gateway and worker", *(f"{cost['all']:.1f}" for cost in costs.values())],
        ["ratio of that", "1", f"{costs[_KVROCKS]['all ratio']:.2f}"],
        ["kB kept, in memory or on disk", *(f"{size / 1_000:.1f}" for size in kept)],
        ["kB of facts in Kafka", *(f"{size / 1_000:.1f}" for size in facts)],
        ["seconds until a forgotten text has left the files", *(f"{value:.1f}" for value in seconds)],
    ]
    return format_table([f"A turn of {characters:,.0f} characters ({turns} turns)", *sides], rows)


def compare_sizes(sides: dict[str, Side], turns: int, cache_mib: int, factors: Sequence[float]) -> str:
    """Grow the data to each multiple of Kvrocks's cache size, and tabulate memory usage and rewrite times."""
    for side in sides.values():
        side.processes.close()
    kvrocks = sides[_KVROCKS]
    views, copy_bytes = kvrocks.read_keys(kvrocks.prefix), kvrocks.measure_bytes()
    types = [kind for _, kind, _ in views]
    prefixes: list[bytes] = []
    rows = []
    for factor in factors:
        while (len(prefixes) + 1) * copy_bytes < factor * cache_mib * _MIB:
            prefixes.append(f"{len(prefixes)}:".rjust(len(kvrocks.prefix), "c").encode())
            for side in sides.values():
                side.write_keys(prefixes[-1], views)
        rewrites = [side.rewrite_files() for side in sides.values()]
        for prefix in prefixes:  # This fills the cache.
            kvrocks.read_contents([prefix + key for key, _, _ in views], types)
        size = f"{(len(prefixes) + 1) * turns:,} turns"
        files = [_measure_folder(side.server.folder) / _MIB for side in sides.values()]
        rows += [
            [f"{size}: MiB of files", *(f"{mib:.0f}" for mib in files)],
            [f"{size}: resident MiB", *(f"{resident(side.server.pid):.0f}" for side in sides.values())],
            [f"{size}: seconds of a rewrite (CPU)", *(f"{wall:.1f} ({cpu:.1f})" for wall, cpu in rewrites)],
        ]
    return format_table([f"With a cache of {cache_mib} MiB", *sides], rows)


def _measure_folder(folder: Path) -> int:
    return sum(file.stat().st_size for file in folder.rglob("*") if file.is_file())


def main() -> None:
    """Run the benchmark, and print its tables."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("path", type=Path, help="LoCoMo's locomo10.json, or BEAM's folder chats/100K")
    parser.add_argument("--people", type=int, default=4, help="who chat at once")
    parser.add_argument("--turns", type=int, default=15, help="of each person in each of six rounds")
    parser.add_argument("--cache", type=int, default=64, help="Kvrocks' cache in MiB")
    parser.add_argument("--sizes", type=float, nargs="*", default=[2, 6], help="of Kvrocks' files, in caches")
    options = parser.parse_args()
    people = list(itertools.islice(_read_people(options.path, options.turns * (_ROUNDS + 1)), options.people))
    if not people or options.turns < 1:
        parser.error("--turns must be at least 1, and a chat must have six times as many")
    with tempfile.TemporaryDirectory(prefix="mnemolog-bench-") as base, ExitStack() as exits:
        port = free_port()
        redis_server = RedisServer("--bind", "127.0.0.1", port=port)
        exits.callback(redis_server.remove)
        # Write buffers, up to four per kind of key, are in addition to the cache.
        buffer_mib = max(options.cache // 8, 1)
        kvrocks = KvrocksServer(
            "--rocksdb.block_cache_size", str(options.cache), "--rocksdb.write_buffer_size", str(buffer_mib)
        )
        exits.callback(kvrocks.remove)
        broker = Broker(Path(base, "kafka"))
        exits.callback(broker.stop)
        broker.start()
        kafka = Kafka(broker.servers, broker)
        sides = {
            server.name: Side(server, url, kafka, Path(base, server.name), exits)
            for server, url in ((redis_server, f"redis://127.0.0.1:{port}/0"), (kvrocks, kvrocks.url))
        }
        for side in sides.values():
            side.connect()
        sys.stdout.write(compare_turns(sides, people, broker) + "\n")
        sys.stdout.flush()
        if options.sizes:
            sys.stdout.write(compare_sizes(sides, sum(map(len, people)), options.cache, sorted(options.sizes)))


if __name__ == "__main__":
    main()

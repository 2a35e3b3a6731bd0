"""Publish messages, and time them until they can be searched by meaning: `python -m bench.searchable LOCOMO`.

Each role is a process, with the default model, four partitions, and the Qdrant server in `MNEMOLOG_QDRANT`. The texts
are LoCoMo's chat lines, and each has a user of its own.

1. At a steady rate, one message a second is timed, from publishing until Qdrant returns its point. A search
   would have the message embedded sooner, so none is made.
2. Bursts of growing size give the messages for each CPU second of the `vectors` worker, and its peak memory. The peer
   is the bare model in this process, with the same texts in batches of the same size. Qdrant's CPU time is in neither.

CPU time and memory are read from /proc, so this needs Linux.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import os
import statistics
import tempfile
import time
import uuid
from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from itertools import islice
from pathlib import Path

from bench.inbox import read_cpu_seconds
from bench.throughput import read_texts
from deploy.stack.kafka import Broker
from deploy.stack.redis import Redis
from mnemolog import Publisher
from mnemolog.cluster.qdrant import create_qdrant_client, describe_collection
from mnemolog.domain.ports.storage import Embedder, Scope
from mnemolog.domain.values.schema import DEFAULT_AGENT
from mnemolog.process.server_process import run
from mnemolog.projections.qdrant_index.index import QdrantVectors
from mnemolog.projections.vectors.message_feed import BATCH_MESSAGES
from mnemolog.providers.embedding_model import load_embedder
from mnemolog.settings.settings import Settings
from tests.support.killing.processes import Node
from tests.support.waiting import until, until_async

_TENANT = "acme"
_TIMEOUT_SECONDS = 3_600


class _Pipeline:
    """The servers and the workers, with a publisher before them."""

    def __init__(self, exits: ExitStack, folder: Path) -> None:
        broker, redis = Broker(folder / "kafka"), Redis(folder / "redis")
        for server in (broker, redis):
            exits.callback(server.stop)
            server.start()

        prefix = f"bench-{uuid.uuid4().hex[:8]}."
        variables = {"RUNTIME": "kafka", "KAFKA": broker.servers, "REDIS": redis.url, "TOPIC_PREFIX": prefix}
        os.environ |= {f"MNEMOLOG_{name}": value for name, value in (variables | {"PARTITIONS": "4"}).items()}
        run("topics", "create")

        settings = Settings(qdrant=os.environ["MNEMOLOG_QDRANT"], topic_prefix=prefix, data=folder)
        self._embedder = load_embedder(settings)
        self._client = create_qdrant_client(settings)
        self._collection = describe_collection(settings, self._embedder)
        self._index = QdrantVectors(self._client, self._collection)

        roles = ("router", "sequencer", "projector", "vectors")
        workers = [Node(role, folder / role, dict(os.environ)) for role in roles]
        for worker in workers:
            worker.start()
            exits.callback(worker.stop)
        until(lambda: all(worker.has_share() for worker in workers), 1, timeout=_TIMEOUT_SECONDS)
        self._worker = workers[-1]

        publisher = Publisher(broker.servers, tenant=_TENANT, actor="agent/bench", topic_prefix=prefix, inbox=True)
        self._publisher = exits.enter_context(publisher)
        self._published = 0

    async def close(self) -> None:
        """Stop the worker that would make the collection again, and delete that."""
        self._worker.stop()
        await self._client.delete_collection(self._collection.name)
        await self._client.close()

    async def time_steady(self, texts: Sequence[str], rate: float) -> dict[str, float]:
        """Publish at a rate, and time the first message of each second."""
        cpu_before, started_at = read_cpu_seconds([self._worker]), time.monotonic()
        timings: list[asyncio.Task[float]] = []
        for number, text in enumerate(texts):
            await asyncio.sleep(started_at + number / rate - time.monotonic())
            published_at = time.monotonic()
            scope = self._publish(text)
            if published_at - started_at >= len(timings):
                timings.append(asyncio.create_task(self._time_message(scope, published_at)))

        seconds = await asyncio.gather(*timings)
        latency = {"median s": statistics.median(seconds), "slowest s": max(seconds)}
        return latency | await self._measure_work(texts, cpu_before)

    async def time_burst(self, texts: Sequence[str]) -> dict[str, float]:
        """Publish all at once."""
        cpu_before = read_cpu_seconds([self._worker])
        for text in texts:
            self._publish(text)
        return await self._measure_work(texts, cpu_before)

    def _publish(self, text: str) -> Scope:
        self._published += 1
        user = f"user-{self._published}"
        turn = {"user": user, "conversation": "chat", "messages": [{"role": "user", "content": text}]}
        self._publisher.publish("conversations.add.v1", turn)
        return Scope(_TENANT, DEFAULT_AGENT, user)

    async def _time_message(self, scope: Scope, published_at: float) -> float:
        await until_async(lambda: self._index.count_messages(scope), 0.05, timeout=_TIMEOUT_SECONDS)
        return time.monotonic() - published_at

    async def _measure_work(self, texts: Sequence[str], cpu_before: float) -> dict[str, float]:
        await until_async(self._index.count, 1, accept=lambda count: count == self._published, timeout=_TIMEOUT_SECONDS)
        rate = len(texts) / (read_cpu_seconds([self._worker]) - cpu_before)
        bare_rate = _measure_bare_rate(self._embedder, texts)
        return {
            "messages a CPU second": rate,
            "the bare model's": bare_rate,
            "ratio": rate / bare_rate,
            "peak MiB": _read_peak_mib(self._worker),
        }


def _measure_bare_rate(embedder: Embedder, texts: Sequence[str]) -> float:
    before = time.process_time()
    for start in range(0, len(texts), BATCH_MESSAGES):
        embedder.embed(texts[start : start + BATCH_MESSAGES])
    return len(texts) / (time.process_time() - before)


def _read_peak_mib(worker: Node) -> float:
    return int(Path(f"/proc/{worker.pid}/status").read_text("ascii").partition("VmHWM:")[2].split()[0]) / 1024


async def _measure(pipeline: _Pipeline, lines: Iterator[str], options: argparse.Namespace) -> None:
    def report(name: str, figures: dict[str, float]) -> None:
        print(json.dumps({name: {label: round(value, 2) for label, value in figures.items()}}), flush=True)

    try:
        await pipeline.time_burst(list(islice(lines, BATCH_MESSAGES)))  # A warm-up.
        steady_texts = list(islice(lines, options.rate * options.seconds))
        report(f"{options.rate} a second", await pipeline.time_steady(steady_texts, options.rate))
        for size in options.bursts:
            report(f"{size} at once", await pipeline.time_burst(list(islice(lines, size))))
    finally:
        await pipeline.close()


def main() -> None:
    """Measure, and print a line of JSON for each part."""
    parser = argparse.ArgumentParser(description="Measure how soon published messages can be searched by meaning.")
    parser.add_argument("locomo", type=Path, help="LoCoMo's locomo10.json")
    parser.add_argument("--rate", type=int, default=20, help="messages a second")
    parser.add_argument("--seconds", type=int, default=60, help="how long that rate is held")
    parser.add_argument("--bursts", type=int, nargs="*", default=[2_000, 20_000], metavar="MESSAGES")
    options = parser.parse_args()
    if not os.environ.get("MNEMOLOG_QDRANT"):
        parser.error("MNEMOLOG_QDRANT must name a Qdrant server")

    lines = read_texts(options.locomo).lines
    with tempfile.TemporaryDirectory(prefix="mnemolog-bench-") as folder, ExitStack() as exits:
        asyncio.run(_measure(_Pipeline(exits, Path(folder)), lines, options))


if __name__ == "__main__":
    main()

"""Search and indexing over HTTP with the real embedding model, beside the bare embedder in the same run.

Most memories get random vectors close to real ones, which is faster. What is added and searched during measurements is
embedded normally.
"""

from __future__ import annotations

import asyncio
import itertools
import json
import os
import statistics
import threading
import time
import urllib.parse
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np
from numpy.typing import NDArray

from bench.core import resident
from bench.filling import AGENT, TENANT, fill_memories, make_batches, sentences
from bench.line import Line
from mnemolog import Memory
from mnemolog.domain.ports.storage import Embedder
from mnemolog.process.server_process import ServerProcess, run, run_json
from mnemolog.process.setup import disable_onnx_telemetry
from mnemolog.projections.embedding.model_files import DEFAULT_MODEL
from mnemolog.projections.embedding.prepared_models import load
from mnemolog.providers.embedding_model import locate_model_cache
from mnemolog.server.data_folder import FolderFiles

_INVOKER = "i"
_SIZES = (10_000, 100_000)
_QUERIES = 150
_EARLY = 20
_WARM = 20.0
"""Seconds of searches before the measurement, so that the caches for a large owner are filled."""
_CLIENTS = 8
_EACH = 40
_ROUNDS = 3
_ADDED = {1: 300, 16: 960}


def search(path: Path, sizes: Sequence[int] = _SIZES) -> dict[str, float]:
    """Return latencies in milliseconds, rates per second, and ratios to the bare embedder's."""
    models = locate_model_cache()
    # Here, a search marks the end of indexing, which may take long on a busy machine.
    os.environ |= {"MNEMOLOG_MODEL": DEFAULT_MODEL, "MNEMOLOG_MODELS": str(models), "MNEMOLOG_SEARCH_WAIT": "300"}
    run("models", "export", "--models", str(models))
    disable_onnx_telemetry()
    embedder = load(DEFAULT_MODEL, models)
    figures: dict[str, float] = {}
    for size in sizes:
        data = path / str(size)
        data.mkdir(parents=True)
        asyncio.run(
            fill_memories(FolderFiles(data / "data"), embedder, make_batches(embedder, size, lambda _: _INVOKER))
        )
        started = time.perf_counter()
        server = ServerProcess(data / "data").wait_ready()
        figures[f"{size:,} memories: start until ready, s"] = round(time.perf_counter() - started, 2)
        try:
            client = _client(server)
            figures |= {f"{size:,} memories: {name}": value for name, value in _searches(client, embedder).items()}
            figures[f"{size:,} memories: bare scan of as many vectors, p50 ms"] = scan(size, embedder.dimension)
            if size == min(sizes):
                figures |= _measure_adds(server, client, embedder)
            figures[f"{size:,} memories: resident memory of the server, MiB"] = resident(server.pid)
        finally:
            server.stop()
    return figures


# ---- searching -------------------------------------------------------------------------------------------------------


def _searches(client: _Client, embedder: Embedder) -> dict[str, float]:
    """Measure searches and the bare embedder in turns, first one at a time, then many at once."""
    queries = iter(sentences(3 * _QUERIES + 2 * _ROUNDS * _CLIENTS * _EACH + _EARLY, seed=99))
    early = [_seconds(lambda: client.search(next(queries))) for _ in range(_EARLY)]
    warm = time.perf_counter() + _WARM
    for seed in itertools.takewhile(lambda _: time.perf_counter() < warm, itertools.count(1_000_000)):
        client.search(*sentences(1, seed))
    search_seconds, bare, where = [], [], []
    for _ in range(_QUERIES):
        search_seconds.append(_seconds(lambda: client.search(next(queries))))
        where.append(_seconds(lambda: client.search_where(next(queries), {"topic": 3})))
        bare.append(_seconds(lambda: embedder.embed([next(queries)])))
    together, alone = [], []
    for _ in range(_ROUNDS):
        together.append(
            _rate(_CLIENTS, [next(queries) for _ in range(_CLIENTS * _EACH)], lambda: client.again().search)
        )
        alone.append(_rate(_CLIENTS, [next(queries) for _ in range(_CLIENTS * _EACH)], lambda: _embed_one(embedder)))
    plain, conditional, model = (statistics.median(times) for times in (search_seconds, where, bare))
    above = [
        search_time - model_time for search_time, model_time in zip(sorted(search_seconds), sorted(bare), strict=True)
    ]
    return {
        f"the first {_EARLY} searches after a start, p50 ms": _ms(statistics.median(early)),
        "search, p50 ms": _ms(plain),
        "search by meaning and words with a condition, p50 ms": _ms(conditional),
        "the same to a plain search": round(conditional / plain, 2),
        "the same, both above the embedder": round((conditional - model) / (plain - model), 2),
        "bare embedder, p50 ms": _ms(model),
        "search above the embedder, p50 ms": _ms(statistics.median(above)),
        f"searches per second, {_CLIENTS} clients": round(statistics.median(together)),
        f"bare embedder, queries per second, {_CLIENTS} threads": round(statistics.median(alone)),
        f"ratio to the bare embedder, {_CLIENTS} clients": round(
            statistics.median(
                together_figure / alone_figure for together_figure, alone_figure in zip(together, alone, strict=True)
            ),
            2,
        ),
    }


def scan(size: int, dimension: int) -> float:
    """Return the time that numpy needs for the same number of scalar products, the lower limit for an exact search."""
    draws = np.random.default_rng(0)
    rows = draws.normal(size=(size, dimension)).astype(np.float32)
    queries = draws.normal(size=(_QUERIES, dimension)).astype(np.float32)

    def best(query: NDArray[np.float32]) -> object:
        return np.argpartition(rows @ query, -10)

    return _ms(statistics.median(_seconds(partial(best, query)) for query in queries))


def _embed_one(embedder: Embedder) -> Callable[[str], object]:
    return lambda text: embedder.embed([text])


def _measure_adds(server: ServerProcess, client: _Client, embedder: Embedder) -> dict[str, float]:
    """Add memories until the last can be found, and embed the same number with the bare model."""
    figures: dict[str, float] = {}
    for clients, count in _ADDED.items():
        one_by_one = partial(_time_adds_until_found, client, clients)
        figures |= _rates(
            "1 client" if clients == 1 else f"{clients} clients", count, 1_000 * clients, embedder, one_by_one
        )
    credential = run_json("tokens", "create", "--tenant", TENANT, "--data", str(server.data))
    with Memory(server.url, token=credential["token"]) as memory:
        figures |= _rates(
            "`add_many`", max(_ADDED.values()), 50_000, embedder, partial(_time_batch_until_found, memory)
        )
    return figures


def _rates(
    label: str, count: int, seed: int, embedder: Embedder, add: Callable[[str, Sequence[str]], float]
) -> dict[str, float]:
    """Return the rate of `add`, which takes a user and texts and returns seconds, and its ratio to the bare model."""
    ratios, rates = [], []
    for number in range(_ROUNDS):
        texts = sentences(2 * count, seed=seed + number)
        rates.append(count / add(f"{seed}-{number}", texts[:count]))
        ratios.append(rates[-1] / (count / _time_embedding(embedder, texts[count:])))
    return {
        f"memories per second until searchable, {label}": round(statistics.median(rates)),
        f"ratio to the bare embedder in batches, {label}": round(statistics.median(ratios), 2),
    }


def _time_batch_until_found(memory: Memory, user: str, texts: Sequence[str]) -> float:
    """Add memories with one call; return the seconds until all can be found."""
    start = time.perf_counter()
    memory.add_many([{"text": text} for text in texts], user=user)
    while memory.search(texts[0], user=user).missing:
        pass
    return time.perf_counter() - start


def _time_adds_until_found(client: _Client, clients: int, user: str, texts: Sequence[str]) -> float:
    """Add memories; return the seconds until the last of them can be found."""
    client, start = client.again(user), time.perf_counter()
    _rate(clients, texts, lambda: client.again().add)
    client.search(texts[0])  # it waits for the last change of its scope
    return time.perf_counter() - start


def _time_embedding(embedder: Embedder, texts: Sequence[str]) -> float:
    return _seconds(lambda: embedder.embed(texts))


def _rate(workers: int, items: Sequence[str], work: Callable[[], Callable[[str], object]]) -> float:
    """Return how many items per second several threads process. `work` makes a function for each thread."""

    def run_all(own_queries: Sequence[str]) -> None:
        do = work()
        for item in own_queries:
            do(item)

    threads = [threading.Thread(target=run_all, args=[items[n::workers]]) for n in range(workers)]
    start = time.perf_counter()
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    return len(items) / (time.perf_counter() - start)


def _seconds(work: Callable[[], object]) -> float:
    start = time.perf_counter()
    work()
    return time.perf_counter() - start


def _ms(seconds: float) -> float:
    return round(seconds * 1e3, 2)


# ---- the client ------------------------------------------------------------------------------------------------------


def _client(server: ServerProcess) -> _Client:
    credential = run_json("clients", "create", "--tenant", TENANT, "--data", str(server.data))
    form = {"grant_type": "client_credentials", "client_id": credential["id"], "client_secret": credential["secret"]}
    line = Line(server.url, "")
    answered = line.ask(line.request("POST", "/oauth/token", urllib.parse.urlencode(form)))
    return _Client(Line(server.url, f"Bearer {json.loads(answered)['access_token']}"))


class _Client:
    """A keep-alive connection to the SAP routes, for the memories of one invoker."""

    def __init__(self, line: Line, invoker: str = _INVOKER) -> None:
        self._line, self._invoker = line, invoker

    def again(self, invoker: str | None = None) -> _Client:
        """Return another connection."""
        return _Client(self._line.again(), invoker or self._invoker)

    def add(self, text: str) -> None:
        """Add a memory."""
        self._post("/v1/memories", {"content": text})

    def search(self, text: str) -> None:
        """Search, and check that something is found."""
        assert self._post("/v1/memories/search", {"query": text, "threshold": 0.0, "top": 10})["value"]

    def search_where(self, text: str, where: dict[str, Any]) -> None:
        """Search by meaning and words among the memories that meet a condition."""
        body = {"agent": AGENT, "user": self._invoker, "query": text, "where": where}
        assert self._line.json("POST", "/memories/search", body)["items"]

    def _post(self, path: str, body: dict[str, Any]) -> Any:
        return self._line.json("POST", path, {"agentID": AGENT, "invokerID": self._invoker, **body})

"""The same work through mnemolog and through what people would use instead, in turn, in one process.

`bench.peers` runs this with Python packages of its own. Every system gets the same texts and the same embedding model,
and keeps its data in files as durably as it can; LangGraph's store alone keeps it in memory. A round gives each system
its turn; the order changes from round to round, so that a busy moment of the machine disturbs all of them alike.
"""

from __future__ import annotations

import asyncio
import json
import os
import statistics
import sys
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import ExitStack, closing
from functools import partial
from pathlib import Path
from typing import Any, Protocol

from bench.relevance.sets import memories
from mnemolog import Memory
from mnemolog.domain.ports.storage import Embedder
from mnemolog.projections.embedding.model_files import DEFAULT_MODEL
from mnemolog.projections.embedding.onnx_model import OnnxEmbedder
from mnemolog.projections.embedding.prepared_models import folder_for
from mnemolog.runtime.process.server_process import ServerProcess
from mnemolog.runtime.search.model import users_models

_ROUNDS = 10
_ADDED, _SEARCHED, _SAID = 40, 10, 50
"""Memories, searches and chat messages in a round."""
_USERS = 5
_FIRST = 10


class Remembering(Protocol):
    """Stores memories and finds them by meaning."""

    def add(self, text: str, user: str) -> None:
        """Store a memory durably."""
        ...

    def search(self, query: str, user: str) -> Sequence[str]:
        """Return the ten most similar memories of a user."""
        ...


class _Mnemolog:
    def __init__(self, memory: Memory) -> None:
        self._memory = memory

    def add(self, text: str, user: str) -> None:
        self._memory.add(text, user=user)

    def search(self, query: str, user: str) -> Sequence[str]:
        while (found := self._memory.search(query, user=user, mode="meaning")).missing:
            pass
        return [hit.text for hit in found]


def _vectors(embedder: Embedder, texts: Sequence[str]) -> list[list[float]]:
    """Return vectors as lists of Python's numbers, as the others want them."""
    return [list(map(float, vector)) for vector in embedder.embed(texts)]


class Mem0Peer:
    """mem0 without a language model."""

    def __init__(self, folder: Path, embedder: Embedder) -> None:
        from mem0 import Memory as Mem0

        class Model:
            def embed(self, text: str, *_: object, **__: object) -> list[float]:
                return _vectors(embedder, [text])[0]

            def embed_batch(self, texts: list[str], *_: object, **__: object) -> list[list[float]]:
                return _vectors(embedder, texts)

        store = {"path": str(folder / "vectors"), "on_disk": True, "embedding_model_dims": embedder.dimension}
        self._memory = Mem0.from_config(
            {
                "vector_store": {"provider": "qdrant", "config": store},
                "history_db_path": str(folder / "history.db"),
            }
        )
        self._memory.embedding_model = Model()

    def add(self, text: str, user: str) -> None:
        """Store a text."""
        self._memory.add(text, user_id=user, infer=False)

    def search(self, query: str, user: str) -> Sequence[str]:
        """Return the first ten texts."""
        found = self._memory.search(query, top_k=_FIRST, filters={"user_id": user}, threshold=0.0)
        return [one["memory"] for one in found["results"]]


class ChromaPeer:
    """A collection of chromadb."""

    def __init__(self, folder: Path, embedder: Embedder) -> None:
        import chromadb

        client = chromadb.PersistentClient(str(folder), chromadb.Settings(anonymized_telemetry=False))
        self._embedder = embedder
        self._memories = client.create_collection("memories", embedding_function=None)
        self._count = 0

    def add(self, text: str, user: str) -> None:
        """Store a text."""
        self._count += 1
        vectors: Any = self._embedder.embed([text])
        self._memories.add(str(self._count), vectors, {"user": user}, text)

    def search(self, query: str, user: str) -> Sequence[str]:
        """Return the first ten texts."""
        vectors: Any = self._embedder.embed([query])
        found = self._memories.query(vectors, n_results=_FIRST, where={"user": user})["documents"] or [[]]
        return list(found[0])


class _LangGraph:
    """Keeps nothing on disk. The store that does needs an extension of SQLite that not every Python can load."""

    def __init__(self, embedder: Embedder) -> None:
        from langgraph.store.memory import InMemoryStore

        embed = partial(_vectors, embedder)
        self._store = InMemoryStore(index={"dims": embedder.dimension, "embed": embed, "fields": ["text"]})
        self._count = 0

    def add(self, text: str, user: str) -> None:
        self._count += 1
        self._store.put(("memories", user), str(self._count), {"text": text})

    def search(self, query: str, user: str) -> Sequence[str]:
        return [one.value["text"] for one in self._store.search(("memories", user), query=query, limit=_FIRST)]


Say = Callable[[str], object]
"""Appends a message to a conversation, durably."""


def _openai(folder: Path, stack: ExitStack, loop: asyncio.AbstractEventLoop) -> Say:
    from agents import SQLiteSession

    session = stack.enter_context(closing(SQLiteSession("talk", folder / "session.db")))
    return lambda text: loop.run_until_complete(session.add_items([{"role": "user", "content": text}]))


def _adk(folder: Path, loop: asyncio.AbstractEventLoop) -> Say:
    from google.adk.events import Event
    from google.adk.sessions import DatabaseSessionService
    from google.genai.types import Content, Part

    service = DatabaseSessionService(f"sqlite+aiosqlite:///{folder / 'sessions.db'}")
    session = loop.run_until_complete(service.create_session(app_name="bench", user_id="ann"))

    def say(text: str) -> object:
        event = Event(author="user", content=Content(role="user", parts=[Part(text=text)]))
        return loop.run_until_complete(service.append_event(session, event))

    return say


def _in_turn(names: Iterable[str], round_: int) -> list[str]:
    listed = list(names)
    return listed[round_ % len(listed) :] + listed[: round_ % len(listed)]


def _remember(systems: Mapping[str, Remembering]) -> dict[str, dict[str, list[float]]]:
    """Return, for each system and round, memories a second until they are found, and the median search in ms."""
    known = memories("tuning")
    questions = [question for one in known for question in one.asked]
    found: dict[str, dict[str, list[float]]] = {"added": {n: [] for n in systems}, "searched": {n: [] for n in systems}}
    for round_ in range(_ROUNDS + 1):
        texts = [one.text for one in known[round_ * _ADDED : (round_ + 1) * _ADDED]]
        for name in _in_turn(systems, round_):
            system = systems[name]
            begun = time.perf_counter()
            for number, text in enumerate(texts):
                system.add(text, f"user-{number % _USERS}")
            last = f"user-{(len(texts) - 1) % _USERS}"
            assert texts[-1] in system.search(texts[-1], last), f"{name} does not find what was just added"
            added = len(texts) / (time.perf_counter() - begun)
            taken = []
            for number in range(_SEARCHED):
                begun = time.perf_counter()
                assert system.search(
                    questions[(round_ * _SEARCHED + number) % len(questions)], f"user-{number % _USERS}"
                )
                taken.append(1_000 * (time.perf_counter() - begun))
            if round_:  # the first round warms up
                found["added"][name].append(added)
                found["searched"][name].append(statistics.median(taken))
    return found


def _talk(systems: Mapping[str, Say]) -> dict[str, list[float]]:
    """Return, for each system and round, messages a second."""
    found: dict[str, list[float]] = {name: [] for name in systems}
    for round_ in range(_ROUNDS + 1):
        for name in _in_turn(systems, round_):
            begun = time.perf_counter()
            for number in range(_SAID):
                systems[name](f"Message {number} of round {round_}: the printer on the second floor is out of paper.")
            if round_:
                found[name].append(_SAID / (time.perf_counter() - begun))
    return found


def main(path: Path) -> None:
    """Measure everything in a folder, and print the rounds as JSON."""
    os.environ |= {"MEM0_TELEMETRY": "False", "OPENAI_API_KEY": "unused"}
    embedder = OnnxEmbedder(folder_for(DEFAULT_MODEL, users_models()))
    folders = {name: path / name for name in ("here", "served", "mem0", "chroma", "openai", "adk")}
    for folder in folders.values():
        folder.mkdir(parents=True)
    with ExitStack() as stack:
        server = ServerProcess(folders["served"] / "data", "--no-auth")
        stack.callback(server.stop)
        server.wait_ready()
        here = stack.enter_context(Memory(folders["here"]))
        served = stack.enter_context(Memory(server.url))
        remembered = _remember(
            {
                "mnemolog, in the process": _Mnemolog(here),
                "mnemolog, HTTP": _Mnemolog(served),
                "mem0": Mem0Peer(folders["mem0"], embedder),
                "chromadb": ChromaPeer(folders["chroma"], embedder),
                "LangGraph's InMemoryStore": _LangGraph(embedder),
            }
        )
        loop = stack.enter_context(closing(asyncio.new_event_loop()))
        talks = [memory.conversation("talk", user="ann") for memory in (here, served)]
        said = _talk(
            {
                "mnemolog, in the process": lambda text: talks[0].add("user", text),
                "mnemolog, HTTP": lambda text: talks[1].add("user", text),
                "OpenAI Agents' SQLiteSession": _openai(folders["openai"], stack, loop),
                "Google ADK's DatabaseSessionService": _adk(folders["adk"], loop),
            }
        )
    sys.stdout.write(json.dumps({**remembered, "said": said}))


if __name__ == "__main__":
    main(Path(sys.argv[1]))

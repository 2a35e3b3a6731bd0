"""Compare the CPU time of a whole turn with a hand-built alternative: a vector store and a message table.

A turn stores the question, reads the last ten messages, searches the user's history, stores the answer, and makes both
searchable. All systems use mnemolog's embedder, and run the same turns in alternating rounds.
"""

from __future__ import annotations

import argparse
import sqlite3
import subprocess
import sys
import tempfile
import time
import uuid
from collections.abc import Mapping, Sequence
from contextlib import ExitStack, closing
from functools import partial
from importlib.util import find_spec
from pathlib import Path
from typing import Any

from bench.peers import CHROMADB, install_peers
from bench.recall.data import read_beam, read_chats
from bench.recall.peers import LANCEDB
from bench.rounds import Cost, Figures, run_rounds
from bench.systems import OURS
from bench.tables import format_number, format_table
from mnemolog import Memory
from mnemolog.domain.ports.storage import Embedder
from mnemolog.providers.embedding_model import load_embedder
from mnemolog.settings.settings import Settings

PACKAGES = (CHROMADB, LANCEDB)
_ROUNDS, _ROUND_TURNS = 7, 10
_HITS = 20
_CHAT_MESSAGES = 20
_EMBEDDED_CHARACTERS = 250
"""Roughly how much of an answer mnemolog embeds."""
_SETTLING_SECONDS = 0.3
_USER = "ann"

Exchange = tuple[str, str]
Vector = list[float]


class Chroma:
    """A chromadb collection with one document per message."""

    def __init__(self, folder: Path, texts: list[str], vectors: list[Vector]) -> None:
        import chromadb

        client = chromadb.PersistentClient(str(folder), chromadb.Settings(anonymized_telemetry=False))
        self._collection = client.create_collection("messages", embedding_function=None)
        self.add(texts, vectors)

    def add(self, texts: list[str], vectors: list[Vector]) -> None:
        """Make messages searchable."""
        self._collection.add([uuid.uuid4().hex for _ in texts], vectors, [{"user": _USER}] * len(texts), texts)

    def search(self, _: str, vector: Vector) -> list[Any]:
        """Return the user's nearest messages."""
        return list(self._collection.query([vector], n_results=_HITS, where={"user": _USER})["documents"][0])

    def settle(self) -> None:
        """Do nothing, since a collection needs no maintenance."""


class Lance:
    """A LanceDB table with a full-text index and one row per message."""

    def __init__(self, folder: Path, texts: list[str], vectors: list[Vector]) -> None:
        import lancedb
        from lancedb.index import FTS

        self._table = lancedb.connect(folder).create_table("messages", _make_rows(texts, vectors))
        self._table.create_index("text", config=FTS())

    def add(self, texts: list[str], vectors: list[Vector]) -> None:
        """Make messages searchable."""
        self._table.add(_make_rows(texts, vectors))

    def search(self, text: str, vector: Vector) -> list[Any]:
        """Return the user's best messages using hybrid search."""
        query = self._table.search(query_type="hybrid").vector(vector).text(text.replace('"', " "))
        return list(query.where(f"owner = '{_USER}'").limit(_HITS).to_list())

    def settle(self) -> None:
        """Compact the table, and add its new rows to the index."""
        self._table.optimize()


class AssembledMemory:
    """A vector store plus a SQLite message table. It embeds each text once."""

    def __init__(self, file: Path, store: Chroma | Lance, embedder: Embedder, answer_characters: int | None) -> None:
        self._store = store
        self._embedder = embedder
        self._answer_characters = answer_characters
        self._database = sqlite3.connect(file, isolation_level=None)
        self._database.executescript(
            "PRAGMA journal_mode = WAL; CREATE TABLE messages (chat, text); CREATE INDEX chats ON messages (chat)"
        )

    def talk(self, chat: str, exchanges: Sequence[Exchange]) -> None:
        """Run some turns."""
        execute = self._database.execute
        for question, answer in exchanges:
            execute("SELECT text FROM messages WHERE chat = ? ORDER BY rowid DESC LIMIT 10", [chat]).fetchall()
            execute("INSERT INTO messages VALUES (?, ?)", [chat, question])
            vectors = _embed(self._embedder, [question])
            hits = self._store.search(question, vectors[0])
            assert len(hits) == _HITS

            execute("INSERT INTO messages VALUES (?, ?)", [chat, answer])
            vectors += _embed(self._embedder, [answer[: self._answer_characters]])
            self._store.add([question, answer], vectors)

    def settle(self) -> None:
        """Run the store's maintenance."""
        self._store.settle()

    def close(self) -> None:
        """Close the message table."""
        self._database.close()


class OurMemory:
    """A folder with the default settings."""

    def __init__(self, memory: Memory, history: Sequence[str]) -> None:
        self._memory = memory
        messages = [{"role": ("user", "assistant")[number % 2], "text": text} for number, text in enumerate(history)]
        for start in range(0, len(messages), _CHAT_MESSAGES):
            memory.conversation(f"old {start}", user=_USER).add_many(messages[start : start + _CHAT_MESSAGES])
        memory.wait_indexed(user=_USER)

    def talk(self, chat: str, exchanges: Sequence[Exchange]) -> None:
        """Run some turns, and wait until the last one is searchable."""
        for question, answer in exchanges:
            self._memory.conversation(chat, user=_USER).begin_turn(question).finish(answer)
        self._memory.wait_indexed(user=_USER)

    def settle(self) -> None:
        """Wait for background work, which would otherwise be charged to the next system."""
        time.sleep(_SETTLING_SECONDS)


Side = OurMemory | AssembledMemory


def open_sides(folder: Path, history: list[str], exits: ExitStack) -> dict[str, Side]:
    """Return mnemolog and its peers, each with the same history. `exits` closes them."""
    embedder = load_embedder(Settings(data=folder))
    vectors = _embed(embedder, history)
    peers: dict[str, tuple[type[Chroma | Lance], int | None]] = {
        "LanceDB's hybrid search": (Lance, None),
        "chromadb": (Chroma, None),
        f"chromadb, embedding {_EMBEDDED_CHARACTERS} characters of an answer": (Chroma, _EMBEDDED_CHARACTERS),
    }

    sides: dict[str, Side] = {OURS: OurMemory(exits.enter_context(Memory(folder / OURS)), history)}
    for number, (name, (open_store, answer_characters)) in enumerate(peers.items()):
        store = open_store(folder / f"store-{number}", history, vectors)
        side = AssembledMemory(folder / f"messages-{number}.db", store, embedder, answer_characters)
        sides[name] = exits.enter_context(closing(side))
    return sides


def compare_sides(sides: Mapping[str, Side], kind: str, texts: Sequence[str]) -> dict[str, Cost]:
    """Return each system's cost per turn. `texts` alternates questions and answers."""
    exchanges = list(zip(texts[::2], texts[1::2], strict=False))

    def time_round(side: Side, number: int) -> Cost:
        start = time.process_time()
        side.talk(f"{kind} {number}", exchanges[number * _ROUND_TURNS : (number + 1) * _ROUND_TURNS])
        seconds = time.process_time() - start
        side.settle()
        return {"cpu": seconds * 1e3 / _ROUND_TURNS}

    return run_rounds({name: partial(time_round, side) for name, side in sides.items()}, _ROUNDS)


def format_figures(figures: Figures) -> str:
    """Return a table with a column for each kind of chat."""
    columns = list(figures.values())
    rows = [["**A whole turn**, CPU ms", *(format_number(costs[OURS]["cpu"]) for costs in columns)]]
    rows += [
        [f"times as fast as {peer}", *(f"{costs[peer]['cpu ratio']:.2f}" for costs in columns)]
        for peer in columns[0]
        if peer != OURS
    ]
    return format_table(["", *figures], rows)


def _embed(embedder: Embedder, texts: Sequence[str]) -> list[Vector]:
    return [list(map(float, vector)) for vector in embedder.embed(texts)]


def _make_rows(texts: Sequence[str], vectors: Sequence[Vector]) -> list[dict[str, Any]]:
    return [{"text": text, "vector": vector, "owner": _USER} for text, vector in zip(texts, vectors, strict=True)]


def main() -> int:
    """Print the table. The first run installs the peers."""
    parser = argparse.ArgumentParser(prog="python -m bench.whole_turn", description=__doc__)
    parser.add_argument("locomo", type=Path, help="LoCoMo's locomo10.json")
    parser.add_argument("beam", type=Path, help="one of BEAM's chats, such as chats/100K/13")
    parser.add_argument("--history", type=int, default=2_000, help="the messages before the first turn")
    options = parser.parse_args()
    if not find_spec("lancedb"):
        python = install_peers(PACKAGES, "turn-peers")
        return subprocess.call([python, "-m", "bench.whole_turn", *sys.argv[1:]])  # noqa: S603 -- our own

    lines = [turn.text for chat in read_chats(options.locomo, tuning=True) for turn in chat.turns]
    kinds = {
        "Short lines": lines[options.history :],
        "An assistant's long answers": [turn.text for turn in read_beam(options.beam).turns],
    }
    needed_count = 2 * (_ROUNDS + 1) * _ROUND_TURNS
    if min(map(len, kinds.values())) < needed_count:
        parser.error(f"both sets need {needed_count} messages for the turns, and LoCoMo also those of --history")

    with tempfile.TemporaryDirectory() as folder, ExitStack() as exits:
        sides = open_sides(Path(folder), lines[: options.history], exits)
        figures = {kind: compare_sides(sides, kind, texts) for kind, texts in kinds.items()}
    sys.stdout.write(format_figures(figures))
    return 0


if __name__ == "__main__":
    sys.exit(main())

"""The same answers from a folder, and from one in which the person and all others have ten times as much."""

from __future__ import annotations

import asyncio
import os
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from datetime import UTC, datetime
from pathlib import Path

from bench.filling import sentences
from mnemolog import Memory

_MEMORIES, _MESSAGES, _PEOPLE = 200, 1_000, 150
_CONVERSATIONS, _ROUNDS = 10, 15
_MESSAGE = {"role": "user", "text": "The printer on the second floor is out of paper again; who has the keys?"}


def measure_growth(path: Path) -> dict[str, float]:
    """Return by what factor each call's least CPU time grows, and the disk that a message takes."""
    os.environ["MNEMOLOG_MODEL"] = "hashing"
    figures = {}
    with _open_calls(path / "small", 1) as small, _open_calls(path / "large", 10) as large:
        for name in small:
            rounds = [(_time_call(small[name]), _time_call(large[name])) for _ in range(_ROUNDS)]
            small_cost, large_cost = map(min, *rounds)
            figures[name] = round(large_cost / small_cost, 2)
    before = _append_messages(path / "disk", 1)
    after = _append_messages(path / "disk", _MESSAGES)
    return figures | {"bytes on disk for a message of 72": round((after - before) / _MESSAGES)}


@contextmanager
def _open_calls(folder: Path, scale: int) -> Iterator[dict[str, Callable[[], object]]]:
    from mnemolog.integrations.langgraph import MnemologStore

    with Memory(folder) as memory:
        texts = sentences(_MEMORIES * scale, seed=1)
        entry, *_ = memory.add_many([{"text": text, "key": str(n)} for n, text in enumerate(texts)], user="ann")
        for turn in range(_MESSAGES * scale // 20):
            memory.conversation(turn % _CONVERSATIONS, user="ann").add_many([_MESSAGE] * 20)
        other_users = [f"notes.{n:05}" for n in range(_PEOPLE * scale)]
        memory.add_many([{"text": "Likes tea.", "user": user} for user in other_users], agent="langgraph")
        for user in other_users:
            while memory.search("tea", user=user, agent="langgraph").missing:
                pass
        store, now = MnemologStore(folder), datetime.now(UTC)
        yield {
            "history": lambda: memory.history(entry.id),
            "search(as_of)": lambda: memory.search("late train", user="ann", as_of=now),
            "conversations": lambda: memory.conversations(user="ann"),
            "messages(last=20)": lambda: memory.conversation(0, user="ann").messages(last=20),
            "list(key)": lambda: memory.list(user="ann", key="7"),
            "word search of another person": lambda: memory.search(
                "tea", user=other_users[0], agent="langgraph", mode="words"
            ),
            "LangGraph search": lambda: store.search(("notes", "00000"), query="tea"),
            "LangGraph list_namespaces": lambda: store.list_namespaces(prefix=("notes", "00000")),
        }
        asyncio.run(store.close())


def _time_call(call: Callable[[], object]) -> float:
    begun = time.process_time()
    assert call(), "an empty answer would be quick at any size"
    return time.process_time() - begun


def _append_messages(folder: Path, count: int) -> int:
    """Add messages one by one; return the size of the database afterwards."""
    with Memory(folder) as memory:
        for _ in range(count):
            memory.conversation("talk", user="ann").add_many([_MESSAGE])
    return (folder / "mnemolog.db").stat().st_size

"""python -m bench.recall.speed PATH COUNT: search so many messages of one person, and as many memories of another."""

from __future__ import annotations

import json
import statistics
import sys
import tempfile
import time
from collections.abc import Callable
from functools import partial
from itertools import cycle, islice
from pathlib import Path

from bench.recall.data import read_chats
from mnemolog import Memory

_CONVERSATION, _QUERIES = 100, 200


def measure(path: Path, count: int, folder: Path) -> dict[str, float]:
    """Return the median processor time of each call in ms, and its ratio to the search of memories."""
    chats = list(read_chats(path, tuning=True))
    turns = cycle(turn for chat in chats for turn in chat.turns)
    queries = [query for chat in chats for query, _ in chat.questions][:_QUERIES]
    with Memory(folder) as memory:
        for number in range(count // _CONVERSATION):
            some = list(islice(turns, _CONVERSATION))
            messages = [{"role": one.role, "name": one.name, "text": one.text, "created": one.created} for one in some]
            memory.conversation(number, user="ann").add_many(messages)
            memory.add_many([{"text": f"{one.name}: {one.text}"} for one in some], user="bob")
        while memory.search_messages("any", user="ann").missing or memory.search("any", user="bob").missing:
            time.sleep(1)
        calls: dict[str, Callable[[str], object]] = {
            "search": partial(memory.search, user="bob"),
            "search_messages": partial(memory.search_messages, user="ann"),
            "context": partial(memory.context, user="ann"),
        }
        rounds = [{name: _time_call(call, query) for name, call in calls.items()} for query in queries]
    medians = {name: statistics.median(one[name] for one in rounds) for name in calls}
    ratios = {f"{name} to search": median / medians["search"] for name, median in medians.items() if name != "search"}
    return {name: round(figure, 2) for name, figure in (medians | ratios).items()}


def _time_call(call: Callable[[str], object], query: str) -> float:
    begun = time.process_time()
    call(query)
    return (time.process_time() - begun) * 1_000


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as scratch:
        sys.stdout.write(json.dumps(measure(Path(sys.argv[1]), int(sys.argv[2]), Path(scratch)), indent=2) + "\n")

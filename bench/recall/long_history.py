"""Measure whether facts mentioned once are recalled among thousands of chat lines."""

from __future__ import annotations

import argparse
import json
from collections.abc import Iterator
from itertools import groupby
from pathlib import Path

from bench.recall.data import read_locomo
from bench.recall.histories import Chat, Observation, print_means, store_chats
from bench.recall.statements import interleave
from mnemolog import Memory

_FACTS = Path(__file__).with_suffix(".jsonl")


def read_sessions(path: Path, lines: int) -> list[Chat]:
    """Return LoCoMo's first lines, session by session."""
    turns = [turn for sample in json.loads(path.read_bytes()) for turn in read_locomo(sample).turns]
    return [[turn.text for turn in session] for _, session in groupby(turns[:lines], lambda turn: turn.conversation)]


def measure(memory: Memory, user: str, others: list[Chat]) -> Iterator[Observation]:
    """Spread the facts among other chats, and send each fact's request. Some facts replace earlier ones."""
    facts = [json.loads(line) for line in _FACTS.read_bytes().splitlines()]
    changes = [fact for fact in facts if "replaces" in fact]
    texts = [*(fact["replaces"] for fact in changes), *(fact["text"] for fact in facts)]
    chats = interleave([[text, "I see."] for text in texts], others)
    store_chats(memory, user, chats)

    for fact in facts:
        context = memory.context(fact["request"], user=user, now=max(chats)).text
        is_stale = any(change["replaces"] in context and change["text"] not in context for change in changes)
        yield "has the needed fact", fact["text"] in context
        yield "has an old fact without its change", is_stale


def main() -> None:
    """Print the means as JSON."""
    parser = argparse.ArgumentParser(prog="python -m bench.recall.long_history", description=__doc__)
    parser.add_argument("locomo", type=Path, help="LoCoMo's locomo10.json")
    parser.add_argument("--lines", type=int, default=5_000, help="the length of the history")
    parser.add_argument("--folder", default=":memory:", help="keep the store here, for further runs")
    options = parser.parse_args()

    with Memory(options.folder) as memory:
        print_means(measure(memory, f"lines-{options.lines}", read_sessions(options.locomo, options.lines)))


if __name__ == "__main__":
    main()

"""Measure whether users' statements about themselves are recalled for later requests."""

from __future__ import annotations

import argparse
import json
from collections.abc import Iterator, Sequence
from datetime import UTC, datetime, timedelta
from itertools import chain
from pathlib import Path

from bench.recall.histories import Chat, Observation, print_means, store_chats
from mnemolog import Memory

_STORIES = Path(__file__).with_suffix(".jsonl")
_SMALL_TALK = ("hi", "thanks!", "ok", "how are you?", "bye", "I enjoyed our talk", "you've been a great help")
_START = datetime(2026, 1, 5, 9, tzinfo=UTC)
_OTHER_MESSAGES = 300


def read_other_chats(folder: Path, message_count: int = _OTHER_MESSAGES) -> list[Chat]:
    """Return the first of PrefEval's unrelated conversations."""
    chats: list[Chat] = []
    for chat in json.loads((folder / "filtered_inter_turns.json").read_bytes()):
        messages = chat["conversation"][: message_count - sum(map(len, chats))]
        if messages:
            chats.append([message["content"].strip() or "…" for message in messages])
    return chats


def interleave(own: Sequence[Chat], others: Sequence[Chat]) -> dict[datetime, Chat]:
    """Spread the user's chats evenly among the others, with one chat per day."""
    chats: list[Chat] = []
    for number, chat in enumerate(own):
        chats += [chat, *others[number * len(others) // len(own) : (number + 1) * len(others) // len(own)]]
    return {_START + timedelta(days=day): chat for day, chat in enumerate(chats)}


def measure(memory: Memory, store: str, others: Sequence[Chat]) -> Iterator[Observation]:
    """Store each user's chats among others, and send their requests."""
    for story in map(json.loads, _STORIES.read_bytes().splitlines()):
        user = f"{story['user']}-{store}"
        chats = interleave([list(chain(*pairs)) for pairs in story["chats"]], others)
        store_chats(memory, user, chats)

        now = max(chats) + timedelta(days=2)
        for request, needed in story["requests"]:
            context = memory.context(request, user=user, now=now)
            if needed:
                yield f"{store}: has the needed fact", needed in context.text
            else:
                yield f"{store}: tokens for an unrelated task", context.tokens
        for turn in _SMALL_TALK:
            yield (
                f"{store}: tokens of matches for small talk",
                memory.context(turn, user=user, now=now, statements=False).tokens,
            )


def main() -> None:
    """Print the means as JSON."""
    parser = argparse.ArgumentParser(prog="python -m bench.recall.statements", description=__doc__)
    parser.add_argument("prefeval", type=Path, help="PrefEval's folder benchmark_dataset")
    parser.add_argument("--folder", default=":memory:", help="keep the stores here, for further runs")
    options = parser.parse_args()

    others = read_other_chats(options.prefeval)
    with Memory(options.folder) as memory:
        print_means(chain(measure(memory, "young", []), measure(memory, "old", others)))


if __name__ == "__main__":
    main()

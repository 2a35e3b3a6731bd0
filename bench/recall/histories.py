"""Store dated chats, and print the mean of each observation."""

from __future__ import annotations

import json
import statistics
import sys
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from datetime import datetime
from itertools import cycle

from mnemolog import Memory

Chat = Sequence[str]
Observation = tuple[str, float]


def store_chats(memory: Memory, user: str, chats: Mapping[datetime, Chat]) -> None:
    """Store a user's chats if they are not already stored, and wait for their vectors."""
    if not memory.conversations(user=user):
        for number, (time, chat) in enumerate(chats.items()):
            turns = zip(cycle(("user", "assistant")), chat)
            messages = [{"role": role, "text": text, "created": time} for role, text in turns]
            memory.conversation(f"chat-{number}", user=user).add_many(messages)
    memory.wait_indexed(user=user)


def print_means(observations: Iterable[Observation]) -> None:
    """Print the mean of each figure as JSON."""
    figures = defaultdict(list)
    for name, value in observations:
        figures[name].append(value)
    means = {name: round(statistics.fmean(values), 2) for name, values in figures.items()}
    sys.stdout.write(json.dumps(means, indent=2) + "\n")

"""What a prompt has of a long chat, and how much of it a cache can serve: `python -m bench.window locomo10.json`.

Each of LoCoMo's chats is stored as one conversation. Its last turns are replayed, and then its questions are asked.
"""

from __future__ import annotations

import argparse
import random
import sys
import time
from collections import defaultdict
from collections.abc import Sequence
from datetime import datetime
from itertools import islice, takewhile
from operator import eq
from pathlib import Path
from statistics import mean
from typing import Any

from bench.recall.data import Chat, Turn, read_chats
from bench.tables import format_number, format_table
from mnemolog import Memory
from mnemolog.client import BegunTurn

_VARIANTS: dict[str, dict[str, Any]] = {
    "`recent=10`": {"recent": 10},
    "neither option": {},
    "`window=8000`": {"window": 8_000},
}
_COLUMNS = ("Tokens", "Uncached tokens", "Prefix", "Evidence", "CPU ms")
_TOKEN_CHARACTERS = 4
_Samples = dict[tuple[str, str], list[float]]


class _Replay:
    """One chat in a memory. Its first speaker is the person, and the other the assistant."""

    def __init__(self, memory: Memory, user: str, chat: Chat, samples: _Samples) -> None:
        self._person = memory.for_user(user)
        self._talk = self._person.conversation("chat")
        self._chat = chat
        self._samples = samples
        self._ids: dict[str, str] = {}

    def replay_end(self, count: int) -> None:
        """Store the chat, and compare the prompts of the person's last `count` messages."""
        turns = self._chat.turns
        places = [place for place, turn in enumerate(turns) if turn.name == turns[0].name][-count:]
        self._store(turns[: places[0]])
        previous: dict[str, str] = {}
        for place, end in zip(places, [*places[1:], len(turns)], strict=True):
            for variant in _VARIANTS:
                prompt = _join(self._begin(variant, turns[place].text, turns[place].created))
                self._samples[variant, "Tokens"].append(len(prompt) / _TOKEN_CHARACTERS)
                if variant in previous:
                    shared = sum(takewhile(bool, map(eq, previous[variant], prompt)))
                    self._samples[variant, "Prefix"].append(shared / len(previous[variant]))
                    self._samples[variant, "Uncached tokens"].append((len(prompt) - shared) / _TOKEN_CHARACTERS)
                previous[variant] = prompt
            self._store(turns[place:end])

    def ask_questions(self, count: int) -> None:
        """Note for some questions how much of their evidence is in the history or in the context."""
        texts = {turn.id: turn.text for turn in self._chat.turns}
        questions = self._chat.questions
        for question, evidence in random.Random(0).sample(questions, min(count, len(questions))):
            for variant in _VARIANTS:
                turn = self._begin(variant, question, self._chat.turns[-1].created)
                given, prompt = {item.id for item in turn.context.items}, _join(turn)
                found = [self._ids[name] in given or texts[name].strip() in prompt for name in evidence]
                self._samples[variant, "Evidence"].append(mean(found))

    def _store(self, turns: Sequence[Turn]) -> None:
        person = self._chat.turns[0].name
        messages = [
            {"role": "user" if turn.name == person else "assistant", "text": turn.text, "created": turn.created}
            for turn in turns
        ]
        self._ids |= {turn.id: added.id for turn, added in zip(turns, self._talk.add_many(messages), strict=True)}
        self._person.wait_indexed()

    def _begin(self, variant: str, question: str, now: datetime) -> BegunTurn:
        """Return a turn whose question is erased again, so that it changes no later prompt."""
        start_time = time.process_time()
        turn = self._talk.begin_turn(question, instructions="Be helpful.", now=now, **_VARIANTS[variant])
        self._samples[variant, "CPU ms"].append((time.process_time() - start_time) * 1e3)
        self._talk.delete_message(turn.question.id)
        self._person.wait_indexed()
        return turn


def _join(turn: BegunTurn) -> str:
    return "".join(f"<{message['role']}>{message['content']}" for message in turn.messages)


def main(arguments: Sequence[str] | None = None) -> None:
    """Print the means for each way to choose the history."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("locomo", type=Path, help="the file data/locomo10.json of github.com/snap-research/locomo")
    parser.add_argument("--chats", type=int, default=3, help="how many of the held-out chats to replay")
    parser.add_argument("--turns", type=int, default=50, help="how many turns to replay, and questions to ask, in each")
    options = parser.parse_args(arguments)
    samples: _Samples = defaultdict(list)
    with Memory(":memory:") as memory:
        for number, chat in enumerate(islice(read_chats(options.locomo, tuning=False), options.chats)):
            replay = _Replay(memory, f"person {number}", chat, samples)
            replay.replay_end(options.turns)
            replay.ask_questions(options.turns)
    rows = [[variant, *(format_number(mean(samples[variant, name])) for name in _COLUMNS)] for variant in _VARIANTS]
    sys.stdout.write(format_table(["`begin_turn` has", *_COLUMNS], rows))


if __name__ == "__main__":
    main()

"""How long a turn waits on Kafka if Redis is a millisecond away from the gateway, beside an earlier release.

    python -m bench.redis_delay locomo10.json --release COMMIT

A relay delays the gateway's requests to Redis, and counts the sequential reads. Overlapping reads count once.
"""

from __future__ import annotations

import argparse
import os
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, chdir
from itertools import cycle
from pathlib import Path

from bench.kafka_size import Stack
from bench.recall.data import Chat, read_chats
from bench.rounds import Cost, run_rounds
from bench.tables import format_number, format_table
from bench.turns.variants import ROOT, find_source
from mnemolog import Memory
from mnemolog.process.server_process import run, run_json
from tests.support.distant_redis import open_distant_redis

_THIS = "this source"
_ROUNDS = 30
_HISTORY_MESSAGES, _MEMORIES = 200, 20
_SHORT_CHARACTERS = 60
_KINDS = ("A turn", "A short follow-up")
_UNITS = ("ms waited", "reads in sequence")


class Side:
    """A worker and a gateway of one source, and a user with a history."""

    def __init__(self, stack: Stack, source: Path, prefix: str, chat: Chat, delay: float, exits: ExitStack) -> None:
        """Start both processes; `exits` stops them. Only the gateway's requests to Redis have the `delay`."""
        redis_url = os.environ["MNEMOLOG_REDIS"]
        self._relay = exits.enter_context(open_distant_redis(redis_url, delay))
        os.environ["MNEMOLOG_TOPIC_PREFIX"] = f"{prefix}."
        with chdir(source):  # `python -m` looks here first.
            run("topics", "create")
            exits.enter_context(stack.worker("all", f"worker-{prefix}"))
            os.environ["MNEMOLOG_REDIS"] = self._relay.url
            gateway = exits.enter_context(stack.gateway(f"gateway-{prefix}"))
            os.environ["MNEMOLOG_REDIS"] = redis_url
            token = run_json("tokens", "create", "--tenant", "bench", "--role", "program")["token"]

        self._memory = exits.enter_context(Memory(gateway.url, token=token))
        self._answers: Iterator[str] = cycle(turn.text for turn in reversed(chat.turns))
        self._questions = cycle(text for text, _ in chat.questions if len(text) <= _SHORT_CHARACTERS)
        self._fill([turn.text for turn in chat.turns[:_HISTORY_MESSAGES]])

    def time_turns(self, number: int) -> Cost:
        """Begin a chat and continue it. Return the cost of both turns."""
        chat = self._memory.conversation(f"chat {number}", user="ann")
        cost: Cost = {}
        for kind in _KINDS:
            start, round_trips = time.perf_counter(), self._relay.round_trips
            chat.begin_turn(next(self._questions)).finish(next(self._answers))
            figures = (time.perf_counter() - start) * 1e3, self._relay.round_trips - round_trips
            cost |= {f"{kind}, {unit}": figure for unit, figure in zip(_UNITS, figures, strict=True)}
        return cost

    def _fill(self, texts: Sequence[str]) -> None:
        for number, text in enumerate(texts):
            self._memory.conversation(f"old {number // 20}", user="ann").add(
                "assistant" if number % 2 else "user", text
            )
        self._memory.add_many([{"text": text} for text in texts[:_MEMORIES]], user="ann")
        self._memory.wait_indexed(user="ann")


def main() -> None:
    """Print a table with a column for each source."""
    parser = argparse.ArgumentParser(prog="python -m bench.redis_delay", description=__doc__)
    parser.add_argument("locomo", type=Path, help="LoCoMo's locomo10.json")
    parser.add_argument("--release", required=True, help="a commit, or a folder with its source")
    parser.add_argument("--delay", type=float, default=1.0, metavar="MS", help="before each request to Redis")
    options = parser.parse_args()
    chat = next(read_chats(options.locomo, tuning=True))
    sources = {_THIS: ROOT, options.release: find_source(options.release)}

    with tempfile.TemporaryDirectory() as folder, ExitStack() as exits:
        stack = Stack(Path(folder), exits)
        sides = {
            name: Side(stack, source, f"side{number}", chat, options.delay / 1e3, exits)
            for number, (name, source) in enumerate(sources.items())
        }
        figures = run_rounds({name: side.time_turns for name, side in sides.items()}, _ROUNDS, _THIS)

    rows = [[row, *(format_number(cost[row]) for cost in figures.values())] for row in figures[_THIS]]
    sys.stdout.write(format_table(["", *figures], rows))


if __name__ == "__main__":
    main()

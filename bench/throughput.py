"""Measure one process's turns per second on a folder, with one caller and with several concurrent callers.

    python -m bench.throughput locomo10.json [--callers 1 4 16] [--messages 200] [--turns 160]

Each caller is a different person with `--messages` of history. No language model is called, so turns run back to back.
The time includes embedding the last answers.
"""

from __future__ import annotations

import argparse
import asyncio
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from itertools import cycle, islice
from pathlib import Path
from typing import NamedTuple

from bench.recall.data import read_chats
from mnemolog import AsyncMemory

_ANSWER_CHARACTERS = 1_200
_ANSWER_LINES = 40


class Texts(NamedTuple):
    """Endless iterators over a public data set's chat lines and questions."""

    lines: Iterator[str]
    questions: Iterator[str]

    def write_answer(self) -> str:
        """Return the next lines as one answer."""
        return " ".join(islice(self.lines, _ANSWER_LINES))[:_ANSWER_CHARACTERS]


def read_texts(locomo: Path) -> Texts:
    """Return LoCoMo's lines and questions."""
    chats = [chat for tuning in (True, False) for chat in read_chats(locomo, tuning=tuning)]
    lines = [turn.text for chat in chats for turn in chat.turns]
    questions = [question for chat in chats for question, _ in chat.questions]
    return Texts(cycle(lines), cycle(questions))


async def take_turns(memory: AsyncMemory, texts: Texts, user: str, name: str, turns: int) -> None:
    """Run one person's turns, three per conversation, and wait until they are embedded."""
    for number in range(turns):
        talk = memory.conversation(f"{name}-{number // 3}", user=user)
        turn = await talk.begin_turn(next(texts.questions))
        await turn.finish(texts.write_answer())

    await memory.wait_indexed(user=user)


async def measure(folder: Path, texts: Texts, caller_counts: Sequence[int], messages: int, turns: int) -> None:
    """Print the rate for each number of callers, and its ratio to the first."""
    users = [f"person-{number}" for number in range(max(caller_counts))]
    async with AsyncMemory(folder) as memory:
        for user in users:
            history = [{"role": "user", "text": line} for line in islice(texts.lines, messages)]
            await memory.conversation("earlier", user=user).add_many(history)
            await take_turns(memory, texts, user, "warm-up", 1)

        first_rate = None
        for callers in caller_counts:
            turns_each = max(1, turns // callers)
            begun_at, cpu_before = time.perf_counter(), time.process_time()
            await asyncio.gather(
                *(take_turns(memory, texts, user, f"of-{callers}", turns_each) for user in users[:callers])
            )

            rate = callers * turns_each / (time.perf_counter() - begun_at)
            cpu_ms = 1_000 * (time.process_time() - cpu_before) / (callers * turns_each)
            first_rate = first_rate or rate
            sys.stdout.write(
                f"{callers} at once: {rate:.1f} turns a second ({rate / first_rate:.2f}), {cpu_ms:.0f} CPU ms each\n"
            )


def main(arguments: Sequence[str] | None = None) -> None:
    """Run the benchmark in a temporary folder."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("locomo", type=Path)
    parser.add_argument("--callers", type=int, nargs="+", default=[1, 4, 16])
    parser.add_argument("--messages", type=int, default=200)
    parser.add_argument("--turns", type=int, default=160)
    options = parser.parse_args(arguments)

    texts = read_texts(options.locomo)
    with tempfile.TemporaryDirectory() as folder:
        asyncio.run(measure(Path(folder), texts, options.callers, options.messages, options.turns))


if __name__ == "__main__":
    main()

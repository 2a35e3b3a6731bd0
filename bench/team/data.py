"""Generate one team's data, as three files of commands.

Scale 1 has 300 users, three agents, 30,000 events (150 MB), 3,000 turns and 3,000 memories. The heavy user owns a fifth
of the data, and half of that user's events and turns are in one session and one conversation.
"""

from __future__ import annotations

import json
import random
from collections.abc import Iterator
from functools import cache
from pathlib import Path
from typing import Any

TENANT = "acme"
HEAVY_USER, LIGHT_USER = "heavy", "user-001"
AGENTS = ("assistant", "planner", "support")
LONG_SESSION, LONG_CONVERSATION = "long-run", "long-chat"
PUBLISHER = "agent/backfill"
QUERY = "order invoice refund"
DATA_MIB = 150
"""The size of the data at scale 1."""

_SYLLABLES = [consonant + vowel for consonant in "dklmr" for vowel in "aeiou"]
_REAL_WORDS = [*QUERY.split(), "parcel", "meeting", "budget", "flight", "hotel", "report", "customer", "café", "Zürich"]
_EVENTS_PER_BATCH = 25
_SHARE_OF_LARGE_EVENTS = 0.0157
_HEAVY_EVERY, _LONG_EVERY = 5, 10


def count_events(scale: float) -> tuple[int, int]:
    """Return the number of events in each third, and how many of them belong to the heavy user."""
    batches = range(_count_batches(scale))
    return len(batches) * _EVENTS_PER_BATCH, len(batches[::_HEAVY_EVERY]) * _EVENTS_PER_BATCH


def write_third(path: Path, third: int, scale: float) -> None:
    """Write a third of the data as JSON lines, in the format of `mnemolog publish`."""
    rng = random.Random(third)
    lines = [
        json.dumps({"type": kind, "data": data}, ensure_ascii=False) + "\n"
        for kind, data in _make_commands(rng, third, scale)
    ]
    rng.shuffle(lines)
    path.write_text("".join(lines), encoding="utf-8")


def read_third(path: Path) -> Iterator[dict[str, Any]]:
    """Yield the data of each command in a file."""
    with path.open(encoding="utf-8") as file:
        yield from (json.loads(line)["data"] for line in file)


def _count_batches(scale: float) -> int:
    return max(10, round(400 * scale))


def _make_commands(rng: random.Random, third: int, scale: float) -> Iterator[tuple[str, dict[str, Any]]]:
    light_users = [f"user-{number:03}" for number in range(max(4, round(300 * scale) - 1))]

    def choose_owner(number: int) -> dict[str, Any]:
        user = rng.choice(light_users) if number % _HEAVY_EVERY else HEAVY_USER
        agent = rng.choices(AGENTS, (8, 1, 1))[0] if number % _LONG_EVERY else AGENTS[0]
        return {"user": user, "agent": agent}

    for number in range(_count_batches(scale)):
        session = f"run-{third}-{number}" if number % _LONG_EVERY else LONG_SESSION
        events = [_make_event(rng) for _ in range(_EVENTS_PER_BATCH)]
        yield "events.add-many.v1", choose_owner(number) | {"session": session, "events": events}

    for number in range(max(10, round(1_000 * scale))):
        owner = choose_owner(number)
        conversation = f"chat-{third}-{number // 100}" if number % _LONG_EVERY else LONG_CONVERSATION
        messages = [
            {"role": "user", "content": _pick_text(rng, rng.randint(60, 400))},
            {"role": "assistant", "content": _pick_text(rng, rng.randint(300, 2_000))},
        ]
        yield "conversations.add.v1", owner | {"conversation": conversation, "messages": messages}
        text = f"Note {third}-{number}: {_pick_text(rng, rng.randint(40, 250))}"
        yield "memories.add.v1", owner | {"text": text, "metadata": {"topic": number % 7}}


def _make_event(rng: random.Random) -> dict[str, Any]:
    """Return a span of a trace. Rows of small objects are included because parsing them takes the most memory."""
    smallest = 50_000 if rng.random() < _SHARE_OF_LARGE_EVENTS else 500
    size = int(smallest * 10 ** rng.random())
    body: dict[str, Any] = {"span": f"{rng.getrandbits(64):016x}", "ms": rng.randrange(5_000), "status": "ok"}
    kind = rng.choice(("llm.call", "llm.call", "tool.result", "tool.rows"))
    if kind == "llm.call":
        count = max(1, size // 1_500)
        length = (size - 180) // count - 30
        body["messages"] = [{"role": "user", "content": _pick_text(rng, length)} for _ in range(count)]
        body["usage"] = {"input_tokens": size // 4, "output_tokens": rng.randrange(500)}
    elif kind == "tool.result":
        body |= {"tool": "fetch", "output": _pick_text(rng, size - 100)}
    else:
        body["rows"] = [_make_row(rng, number) for number in range(size // 112)]
    return {"type": kind, "body": body}


def _make_row(rng: random.Random, number: int) -> dict[str, Any]:
    tags = rng.choices(_make_words(), k=2)
    return {"id": number, "title": _pick_text(rng, 40), "score": round(rng.random(), 3), "tags": tags}


def _pick_text(rng: random.Random, length: int) -> str:
    prose = _make_prose()
    start = rng.randrange(len(prose) - length)
    return prose[start : start + length].strip()


@cache
def _make_words() -> list[str]:
    rng = random.Random(1)
    return ["".join(rng.choices(_SYLLABLES, k=rng.randint(1, 4))) for _ in range(4_000)] + _REAL_WORDS * 20


@cache
def _make_prose() -> str:
    rng = random.Random(2)
    return " ".join(" ".join(rng.choices(_make_words(), k=13)) + "." for _ in range(23_000))

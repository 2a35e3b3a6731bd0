"""The test sets: memories with questions, plus filler texts.

A language model wrote and labelled both sets for this benchmark: chat messages, facts as agents write them, codes and
names, German, Japanese. Each question has one correct answer. Use `tuning` for experiments, and `checking` only to
verify their results.
"""

from __future__ import annotations

import json
import random
from pathlib import Path
from typing import NamedTuple

SETS = ("tuning", "checking")
_AROUND = 600

_PEOPLE = ("Ruth", "Omar", "Hanna", "Luis", "Chloe", "Dmitri", "Aiko", "Femi")
_THINGS = ("report", "ladder", "blanket", "printer", "teapot", "poster", "carpet", "lamp")
_DAYS = ("Monday", "Tuesday", "Wednesday", "Friday", "Saturday")
_TEMPLATES = (
    "{person}: did you see the {thing} that I left in the hall on {day}?",
    "{person} says the {thing} is fine, but the other one was better.",
    "Haha, that is exactly what {person} said about the {thing}!",
    "User asked {person} on {day} how to repair a {thing}.",
    "User compared {number} prices of a {thing} and decided to wait.",
    "Order {number}-{letter} of a {thing} was confirmed on {day}.",
    "Ticket OPS-{number}: the {thing} page loads slowly.",
    "Invoice INV-2023-{number} for one {thing} was archived.",
    "{person} {letter}. sent the {thing} back, reference {letter}{number}.",
    "{person} hat am Vormittag nach dem Regal für {number} Bücher gefragt.",
    "Ich habe {person} die Liste mit {number} Punkten geschickt.",
    "Der Drucker von {person} meldet wieder Fehler {number}.",
    "{person}さんに資料を{number}枚送りました。",
    "会議は{number}号室で行われました。",
    "棚の{number}番に古い本があります。",
)


class Memory(NamedTuple):
    """A text, its kind, and the questions that it answers."""

    kind: str
    text: str
    asked: tuple[str, ...] = ()


def memories(name: str) -> list[Memory]:
    """Return a test set, plus similar filler texts that answer none of its questions."""
    lines = Path(__file__).with_name(f"{name}.jsonl").read_text("utf-8").splitlines()
    labelled_memories = [
        Memory(record["kind"], record["text"], tuple(record.get("asked", ()))) for record in map(json.loads, lines)
    ]
    return labelled_memories + [
        Memory("around", text) for text in make_filler_texts(_AROUND, seed=len(labelled_memories))
    ]


def make_filler_texts(count: int, seed: int) -> list[str]:
    """Return random texts, determined by the seed."""
    draws = random.Random(seed)
    texts = []
    for number in range(count):
        fillers = {
            "person": draws.choice(_PEOPLE),
            "thing": draws.choice(_THINGS),
            "day": draws.choice(_DAYS),
            "number": 1_000 + 7 * number,
            "letter": draws.choice("ABCDEF"),
        }
        texts.append(_TEMPLATES[number % len(_TEMPLATES)].format(**fillers))
    return texts

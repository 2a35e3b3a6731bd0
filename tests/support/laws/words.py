"""The items in a story, and the made-up words that identify them in any reader's output."""

from __future__ import annotations

import random
import re
from collections.abc import Callable
from dataclasses import dataclass
from typing import Literal, NamedTuple

TOPICS = {
    "a": "cat", "b": "boat", "c": "street", "d": "doctor", "e": "bank", "f": "school", "g": "band",
    "h": "village", "i": "horse", "j": "garden", "k": "club", "l": "dentist", "m": "bakery", "n": "piano",
}  # fmt: skip
"""The topic of each step, by label. Labels sort in step order."""
_PARTS = ("fact", "reply", "tool", "tag")
_OUTDATED = re.compile(r"^.*(\[since changed|\(outdated\).*)", re.MULTILINE)
"""Matches a line marked "(outdated)", or the outdated part of "My cat is Tom. [since changed: …]"."""


class Word(NamedTuple):
    """A made-up word that identifies one step. It appears as "Zorvalo" in texts, and as "b.fact" in reports."""

    label: str
    part: str

    def __str__(self) -> str:
        return _SPELLINGS[self]

    def __repr__(self) -> str:
        return f"{self.label}.{self.part}"


def _make_spelling(seed: str) -> str:
    dice = random.Random(seed)
    return "".join(dice.choice("bdfgkmprtvz") + dice.choice("aiou") for _ in range(4)).title()


_SPELLINGS = {Word(label, part): _make_spelling(label + part) for label in TOPICS for part in _PARTS}


def find_words(output: object, *, with_outdated: bool = False) -> set[Word]:
    """Return the words in anything that can be printed."""
    text = str(output).replace("\\n", "\n")
    if not with_outdated:
        text = _OUTDATED.sub("", text)
    return {word for word, spelling in _SPELLINGS.items() if spelling in text}


@dataclass(eq=False)
class Thing:
    """The item stored by one step: a memory, an event, or a turn and everything learned from it.

    In an *echo*, the answer repeats another item, and in a *repetition*, the user does. `retry` resends the item's
    request while its idempotency key is still valid.
    """

    label: str
    topic: str
    role: Literal["statement", "memory", "correction", "retraction", "echo", "repetition", "event"] = "statement"
    chat: str | None = None
    is_shared: bool = False
    retry: Callable[[], object] | None = None

    def __post_init__(self) -> None:
        self.words = [Word(self.label, part) for part in _PARTS]
        self.fact, self.reply, self.tool, self.tag = self.words
        self.text = f"My {self.topic} is {self.fact}."
        self.answer = f"It is so, {self.reply}."  # Shared rare words would make answers count as echoes.

"""The text notation for stories and violations."""

from __future__ import annotations

import re
from itertools import dropwhile
from typing import NamedTuple

from tests.support.laws.oracle import Law
from tests.support.laws.rows import ROWS, is_aimed
from tests.support.laws.words import Word


class Step(NamedTuple):
    """A single step. For example, `c=pin@b` has the label "c", the action "pin" and the target "b"."""

    label: str
    row: str
    target: str = ""

    def __str__(self) -> str:
        return f"{self.label}={self.row}@{self.target}".removesuffix("@")


Steps = tuple[Step, ...]


class Breach(NamedTuple):
    """A violation caused by the last of these steps. `word` is None if the step raised an exception."""

    steps: Steps
    law: Law
    verb: str
    word: Word | None = None
    readers: tuple[str, ...] = ()

    def __str__(self) -> str:
        place = f" {self.word!r} in {', '.join(self.readers)}" if self.word else ""
        return f"{self.law.name}: {'; '.join(map(str, self.steps))} => {self.verb}{place}"

    def concerns(self, *rows: str) -> bool:
        """Return whether one of these actions created or targeted the word's item."""
        return any(step.row in rows and self.word.label in {step.label, step.target} for step in self.steps)

    def was_made_by(self, *rows: str) -> bool:
        return any(step.row in rows and step.label == self.word.label for step in self.steps)

    def ends_with(self, *rows: str) -> bool:
        return self.steps[-1].row in rows

    def has_after(self, first: str, *rows: str) -> bool:
        """Return whether one of these actions occurs after the action `first`."""
        return any(step.row in rows for step in dropwhile(lambda step: step.row != first, self.steps))

    def is_only_in(self, *readers: str) -> bool:
        return set(self.readers) <= set(readers)


def parse_story(text: str) -> Steps:
    """Parse a line such as "a=learned; b=pin@a". Raises ValueError."""
    steps = tuple(Step(*re.split("[=@]", part.strip())) for part in text.split(";"))
    for step in steps:
        if step.row not in ROWS or is_aimed(step.row) != bool(step.target):
            rows = ", ".join(name + "@" * is_aimed(name) for name in ROWS)
            message = f"{step} fits no row; the rows are {rows}"
            raise ValueError(message)
    return steps

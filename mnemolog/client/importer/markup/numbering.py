"""Parse and format step numbers in any language."""

from __future__ import annotations

import re
from typing import NamedTuple

_NUMBERED = re.compile(
    r"[*_(]{0,4}+(?P<word>[^\W\d_]{0,12}+) ?#?(?P<number>\d{1,3}+)(?: of \d++|/\d++)?[*_]{0,3}+"
    r"(?:\\?[.):](?!\d)| ?[-\u2013\u2014:|] | \(|\u2014|[\u3001\uff09\uff1a\u6b65\ufe0f\u20e3]|$|(?<=\*) )"
)
r"""Matches the prefix in `1. Open`, `1\) Open`, `(1) Open`, `**Step 1:** Open` or `Schritt 1 - Öffnen`."""


class StepNumber(NamedTuple):
    """A step number and its optional prefix, as in "Step 2"."""

    word: str
    number: int


def find_step_number(line: str) -> StepNumber | None:
    """Return the step number at the start of a line, or None."""
    numbered = _NUMBERED.match(line)
    return StepNumber(numbered["word"].casefold(), int(numbered["number"])) if numbered else None


def number_title(number: int, title: str) -> str:
    """Prefix a step's title with its number, unless the author already included it."""
    typed = find_step_number(title)
    return title if typed and typed.number == number else f"{number}. {title}".strip()


def is_question(line: str) -> bool:
    """Return whether a line ends in a question mark."""
    return line.rstrip("*_ ").endswith(("?", "\uff1f"))

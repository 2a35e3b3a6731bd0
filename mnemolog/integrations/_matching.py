"""Match the user's messages to the versions that a guard produced. Guards may also drop or add messages.

A *guard* is a filter or middleware that rewrites a request before it reaches the model, for example to mask a name.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Self

from mnemolog.integrations._prompts import CONTEXT_BLOCK

_MAX_PAIRS = 50
"""The maximum number of recent texts to align, because the cost is quadratic."""
_PAIR_BONUS = 0.01
"""A small bonus for each pairing, so that a completely rewritten text can still be matched by its position."""


@dataclass(frozen=True, slots=True)
class _Wording:
    """The features that we use to compare texts, ignoring any recalled context."""

    trigrams: frozenset[str]
    has_context: bool

    @classmethod
    def parse(cls, text: str) -> Self:
        words, block_count = CONTEXT_BLOCK.subn("", text, count=1)
        words = f" {' '.join(words.casefold().split())} "
        return cls(frozenset(words[start : start + 3] for start in range(len(words) - 2)), bool(block_count))

    def compare(self, other: Self) -> float:
        """Score the similarity of two texts. We square the cosine to discount chance overlap."""
        if not (self.trigrams and other.trigrams):
            return float(self == other)
        likeness = len(self.trigrams & other.trigrams) ** 2 / (len(self.trigrams) * len(other.trigrams))
        return likeness + (self.has_context and other.has_context)


def match_texts(originals: Sequence[str], received: Sequence[str]) -> dict[int, int]:
    """Align the most recent `originals` with the `received` texts, and return a mapping between their indexes.

    If the wording is inconclusive, assume that the guard dropped the oldest messages and appended its own.
    """
    if originals == received:
        return {place: place for place in range(len(originals))}

    start = max(min(len(originals), len(received)) - _MAX_PAIRS, 0)
    candidates = [_Wording.parse(text) for text in received[start:]]

    # Each cell holds the best score for the first `row` originals and the first `column` candidates.
    scores = [[0.0] * (len(candidates) + 1)]
    for place in range(start, len(originals)):
        original = _Wording.parse(originals[place])
        # Give newer originals a larger bonus, so that the oldest are treated as dropped.
        bonus = _PAIR_BONUS * (1 + place / len(originals))
        above = scores[-1]
        cells = [0.0]
        for column, candidate in enumerate(candidates):
            cells.append(max(cells[-1], above[column + 1], above[column] + original.compare(candidate) + bonus))
        scores.append(cells)

    # Trace back from the last cell. A score that differs from both neighbours indicates a matched pair.
    places = {}
    row, column = len(scores) - 1, len(candidates)
    while row and column:
        if scores[row][column] == scores[row][column - 1]:
            column -= 1
        elif scores[row][column] == scores[row - 1][column]:
            row -= 1
        else:
            row, column = row - 1, column - 1
            places[start + row] = start + column
    return places

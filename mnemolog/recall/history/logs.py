"""Detect logs: series of similar messages with a varying value, such as "I walked 6,200 steps today".

Log entries look like statements, and would otherwise crowd out the real ones.
"""

from __future__ import annotations

import math
from typing import NamedTuple

import numpy as np

from mnemolog.projections.messages.table import Mask, MessageTable
from mnemolog.projections.words.stop_words import is_stop_word
from mnemolog.projections.words.terms import terms
from mnemolog.recall.language.wording import split_words

_READ_CHARACTERS = 2_000
_LEAST_ENTRIES, _LEAST_VARIED_ENTRIES = 5, 12
"""The minimum number of entries in a log. More are needed if the words vary as well as the numbers."""
_LEAST_WORDS, _WORD_SHARE, _LENGTH_SLACK = 2, 0.65, 0.25
"""The minimum number and fraction of words that log entries must share, and the allowed length difference."""


class _Shortfall(NamedTuple):
    """Records how many more `entries` a text needed to form a log when it was last checked."""

    table_length: int
    entries: int


class LogFinder:
    """Finds logs in snapshots of one table. A text is only rechecked when the result could have changed."""

    def __init__(self) -> None:
        self._shortfalls: dict[int, _Shortfall] = {}

    def find_entries(self, table: MessageTable, place: int, text: str) -> Mask | None:
        """Return the entries of the log that a message belongs to, or None if there is no such log."""
        # Skip the check if too few messages of similar length have been added since the previous check.
        shortfall = self._shortfalls.get(place)
        if shortfall and np.count_nonzero(_match_length(table, place, shortfall.table_length)) < shortfall.entries:
            return None

        all_words = split_words(text[:_READ_CHARACTERS])
        words = {word for word in all_words if word.isalpha() and not is_stop_word(word)}
        has_number = not all(map(str.isalpha, all_words))
        shared_counts = table.texts.count_terms(terms(list(words), asked=True, whole=True))

        # `alike` messages share most of the text's words, and `same` messages share all. Exact repeats are ignored.
        alike: Mask = _match_length(table, place) & (
            shared_counts >= max(math.ceil(_WORD_SHARE * len(words)), _LEAST_WORDS)
        )
        same: Mask = alike & (shared_counts >= len(words))
        alike_count = int(np.count_nonzero(alike & ~table.is_repeat))
        same_count = int(np.count_nonzero(same & ~table.is_repeat))

        # If neither a number nor a word varies, the user has only repeated a fact.
        if alike_count >= _LEAST_VARIED_ENTRIES and (has_number or 2 * same_count < alike_count):
            return alike
        if has_number and same_count >= _LEAST_ENTRIES:
            return same

        least = _LEAST_ENTRIES if has_number else _LEAST_VARIED_ENTRIES
        self._shortfalls[place] = _Shortfall(len(table), least - alike_count)
        return None


def _match_length(table: MessageTable, place: int, start: int = 0) -> Mask:
    length = int(table.length[place])
    is_alike: Mask = np.abs(table.length[start:] - length) <= int(_LENGTH_SLACK * length)
    return is_alike & ~table.by_assistant[start:]

"""Find the person's lines that support a sentence: those with which it shares the most terms.

Common words and the names of speakers do not count. So a fact that the person only confirmed with "yes" has no support.
"""

from __future__ import annotations

from collections.abc import Sequence
from string import punctuation
from unicodedata import east_asian_width

from mnemolog.extraction.pieces import Line
from mnemolog.projections.words.stop_words import is_stop_word
from mnemolog.projections.words.terms import TEXT_BITS, normalize_text, terms

_CITATIONS = 5
_LONGEST_WORD = 16


class Citer:
    """Cites the lines of one piece."""

    def __init__(self, lines: Sequence[Line]) -> None:
        self._own = [(line.number, _find_terms(line.text)) for line in lines if line.by == "user"]
        names = (word for line in lines for word in normalize_text(line.name or "").split())
        self._speakers = {"user", "assistant", *names}

    def cite(self, sentence: str) -> list[int]:
        """Return the numbers of the supporting lines, in order; none if no word of the sentence was said."""
        words = {word: _find_terms(word, asked=True) for word in sentence.split() if self._is_telling(word)}
        scores = [
            (number, sum(_count_shared(word, own, said) for word, own in words.items())) for number, said in self._own
        ]
        best = max((score for _, score in scores), default=0)
        return sorted({number for number, score in scores if score == best > 0})[-_CITATIONS:]

    def _is_telling(self, word: str) -> bool:
        bare = normalize_text(word).replace("\u2019", "'").strip(punctuation).removesuffix("'s")
        return bare not in self._speakers and not is_stop_word(word)


def _find_terms(text: str, *, asked: bool = False) -> set[int]:
    return set((terms([text], asked=asked) >> TEXT_BITS).tolist())


def _count_shared(word: str, own: set[int], said: set[int]) -> int:
    """Count a word's terms that were said, unless they are so few that only an ending is the same."""
    shared = len(own & said)
    unspaced = len(word) > _LONGEST_WORD or east_asian_width(word[0]) == "W"  # then it is many words
    return shared if unspaced or shared >= max(min(2, len(own)), len(own) / 3) else 0

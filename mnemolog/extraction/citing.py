"""Find the person's lines that support a sentence.

Words come first: the lines with which the sentence shares the most terms, apart from common words and the names of
speakers, and the line that the model names if it shares any. A paraphrase, a translation or a mere "yes" shares none.
Then the line that the model names is cited alone, or else the line that is nearest in meaning.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Sequence
from functools import reduce
from operator import or_
from string import punctuation
from unicodedata import east_asian_width

import numpy as np

from mnemolog.extraction.pieces import TranscriptLine
from mnemolog.extraction.similarity import Embed, measure_similarities
from mnemolog.projections.words.splitting import normalize_text
from mnemolog.projections.words.stop_words import is_stop_word
from mnemolog.projections.words.terms import TEXT_BITS, terms

_MAX_CITATIONS = 5
_MAX_WORD_CHARACTERS = 16
_SENTENCE_END = re.compile(r"(?<=[.!?])\s+|(?<=[\u3002\uff01\uff1f\n])")
_MAX_STATEMENTS = 200
_PARAPHRASE_SIMILARITY, _COPY_SIMILARITY = 0.3, 0.7


class Citer:
    """Cites the lines of one piece. A citation of `earlier` lines means that the sentence is not from the piece."""

    def __init__(self, lines: Sequence[TranscriptLine]) -> None:
        self._lines = lines
        self._user_lines = [(line, _find_terms(line.text)) for line in lines if line.by == "user"]
        names = (word for line in lines for word in normalize_text(line.name or "").split())
        self._speakers = {"user", "assistant", *names}

    def cite(self, sentence: str, named_numbers: Sequence[int] = ()) -> list[TranscriptLine]:
        """Return the lines that share words with a sentence, or else the lines that the model has named.

        Earlier lines win if they have all the shared terms of the piece's lines, and more.
        """
        words = {word: _find_terms(word, is_query=True) for word in sentence.split() if self._is_telling(word)}
        shared = [
            (line, +Counter({word: _count_shared(word, word_terms, line_terms) for word, word_terms in words.items()}))
            for line, line_terms in self._user_lines
        ]
        shared_now = reduce(or_, (counts for line, counts in shared if not line.earlier), Counter[str]())
        shared_earlier = reduce(or_, (counts for line, counts in shared if line.earlier), Counter[str]())
        if shared_now and not shared_now < shared_earlier:
            scores = [(line, counts.total()) for line, counts in shared if not line.earlier]
            best = max(score for _, score in scores)
            # The message with a long title may share more words than the one with the figure, which the model names.
            named = [line for line, score in scores if 0 < score < best and line.number in named_numbers]
            return [line for line, score in scores if score == best][-_MAX_CITATIONS:] + named
        named_lines = [line for line, _ in self._user_lines if line.number in named_numbers]
        earlier = [line for line, counts in shared if line.earlier and counts]
        return [line for line in named_lines if not line.earlier][-_MAX_CITATIONS:] or earlier or named_lines

    async def cite_by_meaning(self, sentences: Sequence[str], embed: Embed) -> dict[str, TranscriptLine]:
        """Map each sentence to the person's most similar line, unless none is similar or it copies the assistant."""
        # The person's lines come first, so the limit on statements cuts the assistant's before theirs.
        lines = sorted(self._lines, key=lambda line: line.by != "user")
        statements = [(line, text) for line in lines for text in _SENTENCE_END.split(line.text) if text.strip()]
        statements = statements[:_MAX_STATEMENTS]
        similarities = await measure_similarities(sentences, [text for _, text in statements], embed)
        if similarities is None or not statements:
            return {}
        by_user = np.array([line.by == "user" for line, _ in statements])
        citations = {}
        for sentence, row in zip(sentences, similarities, strict=True):
            user_similarities = np.where(by_user, row, -1)
            if user_similarities.max() >= _PARAPHRASE_SIMILARITY and row.max() <= max(
                user_similarities.max(), _COPY_SIMILARITY
            ):
                citations[sentence] = statements[int(user_similarities.argmax())][0]
        return citations

    def _is_telling(self, word: str) -> bool:
        bare_word = normalize_text(word).replace("\u2019", "'").strip(punctuation).removesuffix("'s")
        return bare_word not in self._speakers and not is_stop_word(word)


def _find_terms(text: str, *, is_query: bool = False) -> set[int]:
    return set((terms([text], asked=is_query) >> TEXT_BITS).tolist())


def _count_shared(word: str, word_terms: set[int], line_terms: set[int]) -> int:
    """Count a word's terms that are in a line, unless they are so few that only an ending is the same."""
    shared = len(word_terms & line_terms)
    unspaced = len(word) > _MAX_WORD_CHARACTERS or east_asian_width(word[0]) == "W"  # then it is many words
    return shared if unspaced or shared >= max(min(2, len(word_terms)), len(word_terms) / 3) else 0

"""Choose which chunks of a long answer to compare with a claim.

Comparing every claim in a long source with every chunk of a long answer would be quadratic. Instead, an index of the
answer's words finds the sentences that overlap most with a claim, and only their chunks are compared.

A *claim* is a sentence from a text that is being erased or undone. An answer *repeats* it using words that are not in
its question, or *confirms* it using the question's words (see `repeats`).
"""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Sequence
from collections.abc import Set as AbstractSet

from mnemolog.service.echoes.rarity import WordCounts
from mnemolog.service.echoes.repeats import SENTENCES_PER_WORD, Claim, ParsedAnswer

_CHUNKS_PER_CLAIM = 2


class ChunkIndex:
    """An index from an answer's words to the first sentences that contain them, and from its numbers to chunks."""

    def __init__(self, chunks: Sequence[ParsedAnswer]) -> None:
        self._language = chunks[0].language
        self._question_words = chunks[0].question.words
        self._sentences = [(chunk, sentence.words) for chunk in chunks for sentence in chunk.sentences]
        # Iterate in reverse, so that the first chunk with a number overwrites later ones.
        self._chunks_by_figure = {figure: chunk for chunk in reversed(chunks) for figure in chunk.own_figures}

        self._places: dict[str, list[int]] = defaultdict(list)
        """For each word, the indexes in `_sentences` of the first sentences that contain it."""
        for place, (_, words) in enumerate(self._sentences):
            for word in words:
                if len(self._places[word]) < SENTENCES_PER_WORD:
                    self._places[word].append(place)

    def choose_chunks(self, claim: Claim, word_counts: WordCounts) -> list[ParsedAnswer]:
        """Return the chunks most likely to repeat a claim, confirm it, or contain one of its wrong numbers."""
        repeating = self._rank_chunks(claim, claim.words - self._question_words, word_counts)
        confirming = self._rank_chunks(claim, claim.predicate & self._question_words, word_counts)
        figures = sorted(claim.figures & self._chunks_by_figure.keys())
        with_figure = [self._chunks_by_figure[figure] for figure in figures[:1]]
        return list(dict.fromkeys([*repeating[:_CHUNKS_PER_CLAIM], *confirming[:1], *with_figure]))

    def _rank_chunks(self, claim: Claim, words: AbstractSet[str], word_counts: WordCounts) -> list[ParsedAnswer]:
        weights = {
            word: max(0.0, word_counts.measure_rarity(word, self._language) - claim.common_rarity)
            for word in words
            if word in self._places
        }
        shared_words = frozenset(weights)

        def weigh_sentence(place: int) -> tuple[bool, float]:
            """Return a sort key that ranks sentences with all required words first, and then by overlap."""
            _, sentence = self._sentences[place]
            return claim.required_words <= sentence, math.fsum(map(weights.__getitem__, shared_words & sentence))

        places = sorted({place for word in shared_words for place in self._places[word]})
        places.sort(key=weigh_sentence, reverse=True)
        return list(dict.fromkeys(self._sentences[place][0] for place in places))

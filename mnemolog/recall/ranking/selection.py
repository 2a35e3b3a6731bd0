"""Decide which candidates are relevant enough for a prompt, and which duplicate represents the others.

These functions work on arrays with one entry per candidate.

`texts` assigns each candidate a small integer, which is the same for all copies of a text.
"""

from __future__ import annotations

from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from mnemolog.projections.embedding.encoding import UNKNOWN_CHANCE, Chance
from mnemolog.projections.messages.table import Mask, Places
from mnemolog.projections.messages.vectors import NOT_COMPARED, Cosines
from mnemolog.projections.words.scoring import Scores
from mnemolog.recall.weights import WEIGHTS

_MOST_DOUBLINGS = 10


class Reasons(NamedTuple):
    """The relevance signals of each candidate."""

    cosine: Scores
    """The unweighted cosine similarity to the query. NaN if there is no vector or the model cannot read the query."""
    reason: Scores
    """The cosine plus a bonus for the fraction of query words that match."""
    strength: Scores
    """Like `reason`, but relative to the owner's mean cosine, which can be high for German or for a single project.

    For turns that resemble small talk, the small talk level is used instead if it is higher.
    """

    def find_sufficient(self, threshold: float | None) -> Mask:
        """Return a mask of the candidates that are relevant enough.

        If `threshold` is given, it is used for all candidates that have a cosine.
        """
        has_reason = self.reason >= WEIGHTS.least_reason
        return (
            has_reason if threshold is None else np.where(np.isnan(self.cosine), has_reason, self.cosine >= threshold)
        )


def weigh_reasons(
    coverage: Scores,
    cosines: Cosines | None,
    embedded: Mask,
    is_repeat: Mask,
    small_talk_level: float = 0.0,
    *,
    chance: Chance = UNKNOWN_CHANCE,
) -> Reasons:
    """Compute the relevance signals, using keywords alone where there is no cosine.

    `coverage` is the fraction of the query that each candidate's words match. `embedded` flags candidates with a
    vector, and `is_repeat` flags those to exclude from the mean. `chance` gives the query's cosines with unrelated
    texts.
    """
    by_words_alone = WEIGHTS.coverage_alone * coverage
    if cosines is None:
        return Reasons(np.full(len(coverage), np.nan), by_words_alone, by_words_alone)

    counted = cosines.plain[embedded & ~is_repeat]
    counted = np.where(counted == NOT_COMPARED, cosines.hidden_mean, counted)
    # Treat matches as unrelated when computing the mean, so that messages on one subject don't weaken each other.
    mean = np.where(counted < chance.level, counted, chance.usual).sum() / (len(counted) + WEIGHTS.unseen_texts)

    by_words = WEIGHTS.coverage * coverage
    strength = (cosines.plain - mean) / (1 - mean) + by_words
    if small_talk_level > max(mean, 0):
        # Let a clear match admit one message anyway, because real questions such as "how is my mother doing" can
        # resemble greetings.
        least = np.where(strength >= WEIGHTS.clear_match, WEIGHTS.least_reason, -np.inf)
        strength = np.maximum((cosines.plain - small_talk_level) / (1 - small_talk_level) + by_words, least)

    return Reasons(
        np.where(embedded, cosines.plain, np.nan),
        np.where(embedded, cosines.plain + by_words, by_words_alone),
        np.where(embedded, strength, by_words_alone),
    )


def count_places(strength: float, bar: float = WEIGHTS.least_reason) -> int:
    """Return the maximum number of messages. This is 1 when `strength` reaches `bar`, and grows exponentially."""
    return int(2 ** min((strength - bar) / WEIGHTS.doubling, _MOST_DOUBLINGS)) if strength >= bar else 0


def number_copies(texts: NDArray[np.int64], preference: NDArray[np.int64]) -> Places:
    """Rank the copies of each text. The copy with rank 0 is the one that we keep.

    Copies are ranked by highest `preference`, and then by latest position.
    """
    # After sorting, the copies of a text form a run. A rank is the distance from the start of that run.
    order = np.lexsort((preference, texts))[::-1]
    ascending = -texts[order]
    numbers = np.empty(len(texts), np.intp)
    numbers[order] = np.arange(len(texts)) - ascending.searchsorted(ascending)
    return numbers


def choose_among_copies(texts: NDArray[np.int64], preference: NDArray[np.int64]) -> Places:
    """Return the candidates that `number_copies` would rank first, without sorting."""
    highest = np.full(texts.max(initial=0) + 1, np.iinfo(np.int64).min)
    np.maximum.at(highest, texts, preference)
    preferred = np.flatnonzero(preference == highest[texts])

    # On a tie, the last copy wins.
    last = np.zeros(len(highest), np.intp)
    np.maximum.at(last, texts[preferred], preferred)
    representatives: Places = preferred[last[texts[preferred]] == preferred]
    return representatives


def find_best_of_copies(texts: NDArray[np.int64], scores: Scores) -> Scores:
    """For each candidate, return the best score among the copies of its text."""
    best = np.full(texts.max(initial=0) + 1, -np.inf)
    np.maximum.at(best, texts, scores)
    return best[texts]

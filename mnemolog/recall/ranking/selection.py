"""Decide which candidates may enter a prompt, and which copy of a text represents the others.

The functions take arrays with one entry for each candidate. They need no texts.

`texts` has a small number for each candidate, which is equal for the copies of one text.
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
    """The plain cosine with the query. It is NaN without a vector, and if the model cannot read the query."""
    reason: Scores
    """The cosine, plus a weighted share of the query that the candidate's words cover."""
    strength: Scores
    """The reason, with the cosine measured from the owner's mean, which is high in German or within one project.

    For a turn that is near to small talk, the cosine is measured from the small talk level, if that is higher.
    """

    def find_sufficient(self, threshold: float | None) -> Mask:
        """Return which candidates are relevant enough.

        A caller's threshold decides for the candidates with a cosine.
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
    """Return the reasons. Words stand in for a missing cosine, and equal texts count once for the mean.

    `coverage` is the share of the query that each candidate's words match. `embedded` flags those with a vector, and
    `is_repeat` those to leave out of the mean. `chance` has the query's cosines with unrelated texts.
    """
    by_words_alone = WEIGHTS.coverage_alone * coverage
    if cosines is None:
        return Reasons(np.full(len(coverage), np.nan), by_words_alone, by_words_alone)

    counted = cosines.plain[embedded & ~is_repeat]
    counted = np.where(counted == NOT_COMPARED, cosines.hidden_mean, counted)
    # A match counts like an unrelated text, or each message on a subject would weaken the others.
    mean = np.where(counted < chance.level, counted, chance.usual).sum() / (len(counted) + WEIGHTS.unseen_texts)

    by_words = WEIGHTS.coverage * coverage
    strength = (cosines.plain - mean) / (1 - mean) + by_words
    if small_talk_level > max(mean, 0):
        # "how is my mother doing" is near to a greeting, too, so a clear match still lets one message in.
        least = np.where(strength >= WEIGHTS.clear_match, WEIGHTS.least_reason, -np.inf)
        strength = np.maximum((cosines.plain - small_talk_level) / (1 - small_talk_level) + by_words, least)

    return Reasons(
        np.where(embedded, cosines.plain, np.nan),
        np.where(embedded, cosines.plain + by_words, by_words_alone),
        np.where(embedded, strength, by_words_alone),
    )


def count_places(strength: float, bar: float = WEIGHTS.least_reason) -> int:
    """Return how many messages a prompt may get: one if the best strength reaches the bar, then exponentially more."""
    return int(2 ** min((strength - bar) / WEIGHTS.doubling, _MOST_DOUBLINGS)) if strength >= bar else 0


def number_copies(texts: NDArray[np.int64], preference: NDArray[np.int64]) -> Places:
    """Return each candidate's rank among the copies of its text. Rank 0 represents the others.

    A higher `preference` comes first, and then the later candidate.
    """
    # After sorting, the copies of a text form a run. A rank is the distance from the start of that run.
    order = np.lexsort((preference, texts))[::-1]
    ascending = -texts[order]
    numbers = np.empty(len(texts), np.intp)
    numbers[order] = np.arange(len(texts)) - ascending.searchsorted(ascending)
    return numbers


def choose_among_copies(texts: NDArray[np.int64], preference: NDArray[np.int64]) -> Places:
    """Return the candidates to which `number_copies` gives 0, without sorting."""
    highest = np.full(texts.max(initial=0) + 1, np.iinfo(np.int64).min)
    np.maximum.at(highest, texts, preference)
    preferred = np.flatnonzero(preference == highest[texts])

    # Of equally preferred copies, the last one wins.
    last = np.zeros(len(highest), np.intp)
    np.maximum.at(last, texts[preferred], preferred)
    representatives: Places = preferred[last[texts[preferred]] == preferred]
    return representatives


def find_best_of_copies(texts: NDArray[np.int64], scores: Scores) -> Scores:
    """Return for each candidate the best score of those with an equal text."""
    best = np.full(texts.max(initial=0) + 1, -np.inf)
    np.maximum.at(best, texts, scores)
    return best[texts]

"""Decide which of some candidates may enter a prompt, and which of equal texts stands for the others.

The functions take arrays with one entry for each candidate. They need no texts.
"""

from __future__ import annotations

from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from mnemolog.projections.embedding.model_traits import Limits
from mnemolog.projections.recall.message_table import Mask, Places
from mnemolog.projections.words.scoring import Scores


class Evidence(NamedTuple):
    """What speaks for each candidate."""

    cosines: Scores
    """The plain cosine with the query. It is NaN without a vector, and if the model cannot read the query."""
    shares_word: Mask
    shares_rare_word: Mask
    repeats_query: Mask
    question: Places
    """The candidate with the question that this one replies to, or -1."""


def find_relevant(evidence: Evidence, limits: Limits, allowed: Mask) -> Mask:
    """Return which candidates have a reason to be in a prompt.

    A copy of the query does not show that the others are relevant: the caller may just have stored it.
    """
    cosines = evidence.cosines
    has_good_match = (cosines[allowed & ~evidence.repeats_query] >= limits.best).any()
    is_near = cosines >= (limits.each if has_good_match else limits.best)
    by_words = evidence.shares_rare_word | (np.isnan(cosines) & evidence.shares_word)
    has_evidence = allowed & (is_near | by_words | evidence.repeats_query)
    relevant: Mask = has_evidence | (allowed & np.append(has_evidence, False)[evidence.question])
    return relevant


def number_copies(texts: NDArray[np.int64], preference: NDArray[np.int64]) -> Places:
    """Return for each candidate how many with an equal text are preferred to it: 0 for the one that stands for them.

    A higher `preference` comes first, and then the later candidate.
    """
    order = np.lexsort((preference, texts))[::-1]
    begins = np.flatnonzero(np.diff(texts[order], prepend=-1))
    numbers = np.empty(len(texts), np.intp)
    numbers[order] = np.arange(len(texts)) - np.repeat(begins, np.diff(begins, append=len(texts)))
    return numbers


def choose_among_copies(texts: NDArray[np.int64], preference: NDArray[np.int64]) -> Places:
    """Return the candidates to which `number_copies` gives 0, without sorting."""
    highest = np.full(texts.max(initial=0) + 1, np.iinfo(np.int64).min)
    np.maximum.at(highest, texts, preference)
    preferred = np.flatnonzero(preference == highest[texts])
    last = np.zeros(len(highest), np.intp)
    np.maximum.at(last, texts[preferred], preferred)
    representatives: Places = preferred[last[texts[preferred]] == preferred]
    return representatives


def find_best_of_copies(texts: NDArray[np.int64], scores: Scores) -> Scores:
    """Return for each candidate the best score of those with an equal text."""
    best = np.full(texts.max(initial=0) + 1, -np.inf)
    np.maximum.at(best, texts, scores)
    return best[texts]

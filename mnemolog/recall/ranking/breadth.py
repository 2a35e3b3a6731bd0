"""Diversify the results, so that they don't all come from one sitting.

Here, a *sitting* is one conversation on one day (UTC). Score arrays have one entry per message, and -inf excludes a
message. These functions never modify their input.
"""

from __future__ import annotations

import numpy as np

from mnemolog.domain.values.times import DAY
from mnemolog.projections.messages.table import Mask, MessageTable, Places, select_top
from mnemolog.projections.words.scoring import Scores
from mnemolog.recall.ranking.selection import number_copies
from mnemolog.recall.weights import WEIGHTS

LEADERS = 3
"""A promoted message never outranks this many top hits."""


def spread_over_sittings(table: MessageTable, scores: Scores, penalty: float) -> Scores:
    """Penalise messages from the same sitting. The penalty is applied again each time a message's rank doubles."""
    places = np.flatnonzero(np.isfinite(scores))
    sittings = table.time[places] // DAY * len(table.conversations) + table.conversation[places]
    # Rank the messages within each sitting, starting from 0. The double `argsort` converts scores to ordered integers.
    ranks = number_copies(np.unique(sittings, return_inverse=True)[1], scores[places].argsort().argsort())

    spread = scores.copy()
    spread[places] -= penalty * np.log2(1 + ranks)
    return spread


def flag_clear(table: MessageTable, scores: Scores, words: Scores, strength: Scores) -> Mask:
    """Flag the user messages that are clear matches, with both keyword score and strength near the best.

    `words` contains the keyword scores, and `strength` is the relevance used by gates (`selection.Reasons`).
    """
    own = np.isfinite(scores) & ~table.by_assistant & np.isfinite(strength) & (words > 0)
    least_words, least_strength = (WEIGHTS.newest_match * signal[own].max(initial=0.0) for signal in (words, strength))
    clear: Mask = own & (words >= least_words) & (strength >= least_strength)
    return clear


def promote_newest(table: MessageTable, scores: Scores, matches: Mask) -> Scores:
    """Move the newest match just behind the third hit, because it may have the latest information."""
    # Reverse the order, so that `argmax` breaks ties in favour of the message stored last.
    places = np.flatnonzero(matches & np.isfinite(scores))[::-1]
    if not len(places):
        return scores
    return _put_behind_leaders(scores, places[[table.time[places].argmax()]])


def promote_dated(scores: Scores, is_dated: Mask) -> Scores:
    """Boost messages from the requested period, but keep the top hits, such as a budget that was set earlier."""
    promoted = scores + WEIGHTS.subject_date * is_dated
    return _put_behind_leaders(promoted, select_top(scores, LEADERS)) if is_dated.sum() > LEADERS else promoted


def admit_behind_leaders(scores: Scores, places: Places, own_scores: Scores) -> Scores:
    """Add excluded messages back, and rank them directly after the top three or higher."""
    admitted = scores.copy()
    admitted[places] = np.maximum(scores[places], own_scores[places])
    return _put_behind_leaders(admitted, places)


def _put_behind_leaders(scores: Scores, places: Places) -> Scores:
    """Raise the given scores to just below the top hits. Does nothing if there are too few hits."""
    promoted = scores.copy()
    leaders = select_top(scores, LEADERS)
    if len(leaders) == LEADERS:
        promoted[places] = np.maximum(scores[places], np.nextafter(scores[leaders[-1]], -np.inf))
    return promoted

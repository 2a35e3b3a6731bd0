"""Keep one sitting from taking all places, when a question is about a period or a subject with a long history.

A *sitting* is here one conversation on one day (UTC). Scores have an entry for each message of the table, and -inf
leaves a message out. No function changes the scores that it is given.
"""

from __future__ import annotations

import numpy as np

from mnemolog.domain.values.times import DAY
from mnemolog.projections.messages.table import Mask, MessageTable, Places, select_top
from mnemolog.projections.words.scoring import Scores
from mnemolog.recall.ranking.selection import number_copies
from mnemolog.recall.weights import WEIGHTS

LEADERS = 3
"""How many of the best hits stay ahead of a promoted message."""


def spread_over_sittings(table: MessageTable, scores: Scores, penalty: float) -> Scores:
    """Lower each score by `penalty` for each doubling of the better ones of its conversation and day."""
    places = np.flatnonzero(np.isfinite(scores))
    sittings = table.time[places] // DAY * len(table.conversations) + table.conversation[places]
    # Each message's rank in its sitting, 0 for the best. The double `argsort` turns scores into ordered integers.
    ranks = number_copies(np.unique(sittings, return_inverse=True)[1], scores[places].argsort().argsort())

    spread = scores.copy()
    spread[places] -= penalty * np.log2(1 + ranks)
    return spread


def flag_clear(table: MessageTable, scores: Scores, words: Scores, strength: Scores) -> Mask:
    """Return which of the user's messages are not far behind the best, in both words and strength.

    `words` has the keyword scores, and `strength` the relevance by which a gate admits messages (`selection.Reasons`).
    """
    own = np.isfinite(scores) & ~table.by_assistant & np.isfinite(strength) & (words > 0)
    least_words, least_strength = (WEIGHTS.newest_match * signal[own].max(initial=0.0) for signal in (words, strength))
    clear: Mask = own & (words >= least_words) & (strength >= least_strength)
    return clear


def promote_newest(table: MessageTable, scores: Scores, matches: Mask) -> Scores:
    """Put the newest of the matches just behind the third hit, as it may say how the subject stands now."""
    # Reversed, so that of equal timestamps `argmax` picks the message that was stored last.
    places = np.flatnonzero(matches & np.isfinite(scores))[::-1]
    if not len(places):
        return scores
    return _put_behind_leaders(scores, places[[table.time[places].argmax()]])


def promote_dated(scores: Scores, is_dated: Mask) -> Scores:
    """Favour the entries of a named period. The best hits keep a place, such as the budget that was set before it."""
    promoted = scores + WEIGHTS.subject_date * is_dated
    return _put_behind_leaders(promoted, select_top(scores, LEADERS)) if is_dated.sum() > LEADERS else promoted


def admit_behind_leaders(scores: Scores, places: Places, own_scores: Scores) -> Scores:
    """Give messages their own scores even if they were left out, and at least the place just behind the third hit."""
    admitted = scores.copy()
    admitted[places] = np.maximum(scores[places], own_scores[places])
    return _put_behind_leaders(admitted, places)


def _put_behind_leaders(scores: Scores, places: Places) -> Scores:
    """Raise the scores at `places` to just below the last leader's. With too few hits, nothing changes."""
    promoted = scores.copy()
    leaders = select_top(scores, LEADERS)
    if len(leaders) == LEADERS:
        promoted[places] = np.maximum(scores[places], np.nextafter(scores[leaders[-1]], -np.inf))
    return promoted

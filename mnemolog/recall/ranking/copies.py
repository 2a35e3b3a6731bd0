"""Let one copy of a text represent the others, so that a daily request does not take all places.

*Copies* are messages with the same text number. Scores have an entry for each message of the table, and -inf leaves a
message out. `places` are indexes into the table.
"""

from __future__ import annotations

from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from mnemolog.projections.messages.table import NEXT, NONE, MessageTable
from mnemolog.projections.words.scoring import Scores
from mnemolog.recall.history.exchanges import Exchanges, flag_among
from mnemolog.recall.planning.plan import Kind
from mnemolog.recall.planning.prepared_query import PreparedQuery
from mnemolog.recall.ranking.selection import choose_among_copies, find_best_of_copies, number_copies
from mnemolog.recall.weights import WEIGHTS

_ABOVE_ANY_TIME = 1 << 60
"""Greater than any timestamp in µs, so that flags and a time can be added into one sort key."""


class Merged(NamedTuple):
    """The result of `merge_copies`. A message has a finite score in at most one of the arrays."""

    scores: Scores
    """For one message of each text, the best score among its copies."""
    copy_scores: Scores
    """For the other copies, their own scores."""


def merge_exchanges(
    table: MessageTable, query: PreparedQuery, scores: Scores, exchanges: Exchanges, numbers: NDArray[np.int64]
) -> Scores:
    """Return the scores for a prompt: a question represents its short replies, and one copy all equal texts.

    `exchanges` and `numbers` are the results of `share_exchanges`.
    """
    questions = exchanges.questions
    first_replies = exchanges.places[exchanges.starts + 1]
    best_of_exchange = np.maximum.reduceat(scores[exchanges.places], exchanges.starts)

    scores = scores.copy()
    scores[exchanges.places] = -np.inf
    scores[questions] = best_of_exchange
    merged = merge_copies(table, query, scores, numbers).scores

    # A daily question with ever new answers must not crowd out the rest, either.
    asked = questions[table.by_assistant[first_replies] & np.isfinite(merged[questions])]
    merged[asked] -= WEIGHTS.repeated_reply * np.log2(1 + number_copies(table.text_number[asked], table.time[asked]))
    return merged


def merge_copies(table: MessageTable, query: PreparedQuery, scores: Scores, text_numbers: NDArray[np.int64]) -> Merged:
    """Merge the messages with equal `text_numbers`, and lower the assistant's replies to a repeated request."""
    # Only the scored messages whose text occurs more than once take part.
    places = np.flatnonzero((np.bincount(text_numbers)[text_numbers] > 1) & np.isfinite(scores))
    merged = scores.copy()
    copy_scores = np.full(len(scores), -np.inf)
    if not len(places):
        return Merged(merged, copy_scores)

    # From here on, new arrays have an entry for each of `places`, and `representatives` indexes those.
    texts = text_numbers[places]
    best = find_best_of_copies(texts, scores[places])
    # "Yes" means something else after each question, so a search keeps to the copies that fit.
    fits = scores[places] >= best - WEIGHTS.copy_slack if query.plan.kind is Kind.SEARCH else query.in_period[places]
    by_user = ~table.by_assistant[places] & query.plan.question.prefer_user
    # A copy that fits comes first, then one of the user, and then the newest.
    preference = table.time[places] + (2 * fits + by_user) * _ABOVE_ANY_TIME
    representatives = choose_among_copies(texts, preference)

    merged[places] = -np.inf
    merged[places[representatives]] = best[representatives]
    copy_scores[places] = scores[places]
    copy_scores[places[representatives]] = -np.inf

    # The replies to a daily request differ, and would crowd out the rest just as its copies would.
    replies = table.neighbours[NEXT, places]
    is_reply = (replies != NONE) & table.by_assistant[replies] & (scores[places] >= scores[replies])
    has_answered_copy = flag_among(texts, texts[is_reply])
    # The representative has rank 0, so its reply loses nothing.
    request_ranks = number_copies(texts[has_answered_copy], preference[has_answered_copy])[is_reply[has_answered_copy]]
    merged[replies[is_reply]] -= WEIGHTS.repeated_reply * np.log2(1 + request_ranks)
    return Merged(merged, copy_scores)

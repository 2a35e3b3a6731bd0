"""Questions that ask for an earlier answer of the assistant, such as "Give me that query again".

1. Grammar tells them apart from other turns. The models' vectors cannot: they encode the subject, and not the tense.
2. Only the subject is searched for, since "recommend" and "again" are rare words that would outweigh it.
3. A request and its answer are ranked as one, because the request says best what its answer is about.
4. The best answer is shown whole, and so is a second that is close. After a weak match, none is.
"""

from __future__ import annotations

import numpy as np

from mnemolog.projections.messages.table import NEXT, NONE, Mask, MessageTable, Places, select_top
from mnemolog.projections.words.scoring import Scores
from mnemolog.recall.weights import WEIGHTS

_LEAD_STEP = 4.0
"""The score by which a whole answer leads the next. It exceeds any difference in `WEIGHTS.cost`."""


def find_partners(table: MessageTable) -> Places:
    """Return for a request the position of its answer, and the reverse. Any other message has its own."""
    following = table.neighbours[NEXT]
    requests = np.flatnonzero(~table.by_assistant & (following != NONE) & table.by_assistant[following])
    partners = np.arange(len(following))
    partners[requests] = following[requests]
    partners[following[requests]] = requests
    return partners


def promote_answers(scores: Scores, partners: Places, among: Mask) -> tuple[Scores, list[int]]:
    """Put the best answers first, each before its request. Return the new scores, and the answers to show whole."""
    answers = select_top(np.where(among, scores, -np.inf), WEIGHTS.whole_answers)
    # The best answer may be a short reply, for which its request stands.
    best = scores[among | among[partners]].max(initial=-np.inf)
    answers = answers[scores[answers] >= best - WEIGHTS.rival_answer]
    leads = scores.max() + _LEAD_STEP * (WEIGHTS.whole_answers - np.arange(len(answers)))

    promoted = scores.copy()
    requests = partners[answers]
    promoted[requests] = np.where(np.isfinite(scores[requests]), leads - 1, -np.inf)
    promoted[answers] = leads
    return promoted, answers.tolist()

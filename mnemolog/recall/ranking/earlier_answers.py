"""Handle requests for an earlier answer, such as "Give me that query again".

1. These requests are detected by their grammar, because embeddings capture the subject but not the tense.
2. Only the subject is searched for, since "recommend" and "again" are rare words that would outweigh it.
3. Each request is ranked together with its answer, because the request best describes the answer's subject.
4. The best answer is shown in full, as is a close second, unless the match is weak.
"""

from __future__ import annotations

import numpy as np

from mnemolog.projections.messages.table import NEXT, NONE, Mask, MessageTable, Places, select_top
from mnemolog.projections.words.scoring import Scores
from mnemolog.recall.weights import WEIGHTS

_LEAD_STEP = 4.0
"""The score gap between answers that are shown in full. It must exceed any `WEIGHTS.cost` penalty."""


def find_partners(table: MessageTable) -> Places:
    """Map each request to its answer by position, and vice versa. Other messages map to themselves."""
    following = table.neighbours[NEXT]
    requests = np.flatnonzero(~table.by_assistant & (following != NONE) & table.by_assistant[following])
    partners = np.arange(len(following))
    partners[requests] = following[requests]
    partners[following[requests]] = requests
    return partners


def promote_answers(scores: Scores, partners: Places, among: Mask) -> tuple[Scores, list[int]]:
    """Move the best answers and their requests to the top. Return the new scores and the answers to show in full."""
    answers = select_top(np.where(among, scores, -np.inf), WEIGHTS.whole_answers)
    # The best answer may be a short reply that was merged into its request.
    best = scores[among | among[partners]].max(initial=-np.inf)
    answers = answers[scores[answers] >= best - WEIGHTS.rival_answer]
    leads = scores.max() + _LEAD_STEP * (WEIGHTS.whole_answers - np.arange(len(answers)))

    promoted = scores.copy()
    requests = partners[answers]
    promoted[requests] = np.where(np.isfinite(scores[requests]), leads - 1, -np.inf)
    promoted[answers] = leads
    return promoted, answers.tolist()

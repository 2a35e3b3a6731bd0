"""Select only exceptional matches for models that keep every context in their history, such as coding agents.

Within a project, nearly every prompt matches some message, and instructions mostly match older instructions.
"""

from __future__ import annotations

from typing import NamedTuple

import numpy as np

from mnemolog.projections.messages.table import Mask, MessageTable
from mnemolog.projections.words.scoring import Scores
from mnemolog.projections.words.splitting import has_question
from mnemolog.recall.planning.plan import Plan
from mnemolog.recall.weights import WEIGHTS

_ROUTINE_CONVERSATIONS = 3
"""A match is routine if this many conversations contain an equally strong one."""


class Standard(NamedTuple):
    """The messages that may be shown, and the minimum strength that they need to count as a match."""

    showable: Mask
    bar: float


def set_standard(table: MessageTable, plan: Plan, strength: Scores, allowed: Mask, recent: Mask) -> Standard:
    """Determine the minimum match strength for this prompt. `recent` flags the current conversation's messages."""
    bar = WEIGHTS.least_reason
    if plan.must_beat_chat:
        in_view = recent & ~np.isin(table.number, plan.question.withdrawn_numbers)
        bar = max(WEIGHTS.later_strength, strength[in_view].max(initial=0.0) + WEIGHTS.lead)
    if has_question(plan.question.text):
        # Users repeat facts that the agent has forgotten, so repeats must not make a fact look routine.
        routine = _measure_routine(table, strength, allowed & ~table.is_repeat)
        return Standard(allowed, max(bar, min(routine + WEIGHTS.question_lead, WEIGHTS.sure_strength)))
    is_no_order = table.by_assistant | (table.length > WEIGHTS.short_reply_bytes)
    return Standard(allowed & is_no_order, max(bar, _measure_routine(table, strength, allowed) + WEIGHTS.lead))


def _measure_routine(table: MessageTable, strength: Scores, counted: Mask) -> float:
    """Return the highest match strength that is reached in at least `_ROUTINE_CONVERSATIONS` conversations."""
    best = np.zeros(len(table.conversations) + _ROUTINE_CONVERSATIONS)
    np.maximum.at(best, table.conversation[counted], strength[counted])
    return float(np.sort(best)[-_ROUTINE_CONVERSATIONS])

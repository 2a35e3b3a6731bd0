"""A question and its short reply are one exchange: "Yes" says nothing alone, and something else after each question.

The ranking chooses an exchange as it does one message, and a block has both of its lines or neither.
"""

from __future__ import annotations

import numpy as np
from numpy.typing import NDArray

from mnemolog.projections.recall.message_table import NEXT, NONE, Mask, MessageTable, Places
from mnemolog.projections.recall.weights import WEIGHTS
from mnemolog.projections.recall.wording import has_question


def is_exchange(text: str, next_text: str) -> bool:
    """Tell whether the texts of two consecutive messages are a question and its short reply."""
    return len(next_text.encode()) <= WEIGHTS.short_reply_bytes and not has_question(next_text) and has_question(text)


def find_exchanges(table: MessageTable, among: Mask) -> tuple[Places, Places]:
    """Return the positions of the questions and of their replies, by the same rule as `is_exchange`."""
    questions = np.flatnonzero(among & table.asks & (table.neighbours[NEXT] != NONE))
    replies = table.neighbours[NEXT, questions]
    is_reply = among[replies] & ~table.asks[replies] & (table.length[replies] <= WEIGHTS.short_reply_bytes)
    # The table has no erased messages, and the reply may have answered one of these.
    is_reply &= table.number[replies] == table.number[questions] + 1
    return questions[is_reply], replies[is_reply]


def number_exchanges(texts: NDArray[np.int64], questions: Places, replies: Places) -> NDArray[np.int64]:
    """Return numbers for the texts by which questions are copies only if their replies are equal, too."""
    _, exchanges = np.unique(texts[questions] * len(texts) + texts[replies], return_inverse=True)
    numbers = texts.copy()
    numbers[questions] = len(texts) + exchanges
    return numbers

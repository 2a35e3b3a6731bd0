"""Tell which messages a question may get, as far as that is known before their rows are read."""

from __future__ import annotations

from typing import NamedTuple

from mnemolog.domain.ports.search import MessageQuestion
from mnemolog.projections.messages.table import Mask, MessageTable


class Visibility(NamedTuple):
    """Three masks over a table, each within the one before it."""

    showable: Mask
    """What the question is about, and neither fails its filter nor was withdrawn by a large undo."""
    new: Mask
    """What the caller does not have yet. The others still count as repeats, or each look-up would find fewer."""
    offerable: Mask
    """What may come without matching: all but the copies of the query."""


def find_visible(table: MessageTable, question: MessageQuestion, withdrawn: list[int]) -> Visibility:
    """Return the masks for a question. `withdrawn` has the positions that `Withdrawals` knows."""
    showable = table.select(question)
    showable[withdrawn] = False
    if question.where is not None:
        showable &= ~table.find_failing(question.where)

    new = showable.copy()
    if question.known_ids:
        new[[place for place, identifier in enumerate(table.ids) if identifier in question.known_ids]] = False
    return Visibility(showable, new, new & ~table.find_copies(question.text))

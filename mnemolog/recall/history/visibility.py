"""Determine which messages a search may return, based on what is known without reading their rows."""

from __future__ import annotations

from typing import NamedTuple

from mnemolog.domain.ports.search import MessageQuestion
from mnemolog.projections.messages.table import Mask, MessageTable


class Visibility(NamedTuple):
    """Three masks over a table, each a subset of the previous one."""

    showable: Mask
    """Messages that are in scope, pass the filter, and aren't known to be withdrawn."""
    new: Mask
    """Showable messages that the caller doesn't have yet.

    Messages that it already has are still counted as repeats, to keep the counts stable.
    """
    offerable: Mask
    """Messages that may be included even if they don't match. Copies of the query are excluded."""


async def find_visible(table: MessageTable, question: MessageQuestion, withdrawn: list[int]) -> Visibility:
    """Return the masks for a question. `withdrawn` contains the positions cached by `Withdrawals`."""
    showable = table.select(question)
    showable[withdrawn] = False
    if question.where is not None:
        showable &= ~await table.find_failing(question.where)

    new = showable.copy()
    if question.known_ids:
        new[[place for place, identifier in enumerate(table.ids) if identifier in question.known_ids]] = False
    return Visibility(showable, new, new & ~table.find_copies(question.text))

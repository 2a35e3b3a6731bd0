"""Read on in a conversation, to find out whether a later reply has accepted a pending message."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import Any

from mnemolog.domain.transcript import find_pending, get_pending_mark

_FIRST_ROWS, _PAGE_ROWS = 2, 100
"""The reply usually follows at once. It is looked for up to a page after the last message with the same mark."""
_Row = Mapping[str, Any]


async def read_pending(rows: Sequence[_Row], read_after: Callable[[Any, int], Awaitable[Sequence[_Row]]]) -> set[str]:
    """Return the ids of those among consecutive messages that are still pending.

    `read_after` returns up to so many of the messages that follow a row in its conversation.
    """
    pending_ids = find_pending(rows)
    marks = {get_pending_mark(row) for row in rows if row["id"] in pending_ids}
    known = list(rows)
    size = _FIRST_ROWS
    while pending_ids:
        page = await read_after(known[-1], size)
        known += page
        pending_ids &= find_pending(known)
        if len(page) < size or (size == _PAGE_ROWS and marks.isdisjoint(map(get_pending_mark, page))):
            break
        size = _PAGE_ROWS
    return pending_ids

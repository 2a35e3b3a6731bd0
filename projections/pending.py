"""Read ahead in a conversation to find out whether a later reply has accepted a pending message."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import Any

from mnemolog.domain.chat.transcript import find_pending, get_pending_batch

_FIRST_ROWS, _PAGE_ROWS = 2, 100
"""Page sizes for reading ahead. The first page is small, since the reply is usually the next message.

The search stops one page after the last message in the batch.
"""
_Row = Mapping[str, Any]


async def read_pending(rows: Sequence[_Row], read_after: Callable[[Any, int], Awaitable[Sequence[_Row]]]) -> set[str]:
    """Return the ids of the messages in `rows` that are still pending. The rows must be consecutive.

    `read_after(row, n)` returns up to `n` messages that follow the row in its conversation.
    """
    pending_ids = find_pending(rows)
    batches = {get_pending_batch(row) for row in rows if row["id"] in pending_ids}
    known = list(rows)
    size = _FIRST_ROWS
    while pending_ids:
        page = await read_after(known[-1], size)
        known += page
        pending_ids &= find_pending(known)
        if len(page) < size or (size == _PAGE_ROWS and batches.isdisjoint(map(get_pending_batch, page))):
            break
        size = _PAGE_ROWS
    return pending_ids

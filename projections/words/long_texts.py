"""Keep the work on long texts off the event loop, which all tenants' requests share."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Mapping
from typing import Any, TypeVar

_INLINE_CHARACTERS = 10_000
"""Comparing a shorter text takes milliseconds, and a change of threads would add much to that."""
_INLINE_ROW_CHARACTERS = 200_000
"""The same for messages that are only scanned, as for their speech or their tokens."""
_T = TypeVar("_T")


async def process_text(characters: int, work: Callable[[], _T]) -> _T:
    """Return the result of `work` on so many characters. It runs in another thread if they are many."""
    if characters > _INLINE_CHARACTERS:
        return await asyncio.to_thread(work)
    return work()


async def process_rows(rows: Iterable[Mapping[str, Any]], work: Callable[[], _T]) -> _T:
    """Return the result of `work`, which scans these messages. It runs in another thread if they are long."""
    if sum(len(row["content"]) + len(row.get("metadata") or "") for row in rows) > _INLINE_ROW_CHARACTERS:
        return await asyncio.to_thread(work)
    return work()

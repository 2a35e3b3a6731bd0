"""Process long texts off the event loop, which is shared by all tenants' requests."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Mapping
from typing import Any, TypeVar

_INLINE_CHARACTERS = 10_000
"""Shorter texts are compared in milliseconds, so switching threads is not worth it."""
_INLINE_ROW_CHARACTERS = 200_000
"""The limit is higher for messages that are only scanned, for example to count tokens."""
_T = TypeVar("_T")


async def process_text(characters: int, work: Callable[[], _T]) -> _T:
    """Run `work`, using a thread if the text is long."""
    if characters > _INLINE_CHARACTERS:
        return await asyncio.to_thread(work)
    return work()


async def process_rows(rows: Iterable[Mapping[str, Any]], work: Callable[[], _T]) -> _T:
    """Run `work`, in a thread if the messages in `rows` are long."""
    if sum(len(row["content"]) + len(row.get("metadata") or "") for row in rows) > _INLINE_ROW_CHARACTERS:
        return await asyncio.to_thread(work)
    return work()

"""Keep the work on long texts off the event loop, which all tenants' requests share."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import TypeVar

_INLINE_CHARACTERS = 10_000
"""The work on a shorter text takes milliseconds, and a change of threads would add much to it."""
_T = TypeVar("_T")


async def process_text(characters: int, work: Callable[[], _T]) -> _T:
    """Return the result of `work` on so many characters. It runs in another thread if they are many."""
    if characters > _INLINE_CHARACTERS:
        return await asyncio.to_thread(work)
    return work()

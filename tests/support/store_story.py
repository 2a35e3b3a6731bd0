"""A seeded sequence of facts, and helpers that write it to a store."""

from __future__ import annotations

import asyncio
import functools
from collections.abc import Awaitable, Callable
from typing import Any

from mnemolog.domain.ports.storage import Checkpoint, Store
from mnemolog.domain.values.records import Position
from mnemolog.domain.values.view_ops import Op


def story(test: Callable[..., Awaitable[None]]) -> Callable[..., None]:
    """Run an async test in its own event loop, and close its store."""

    async def told(*args: Any, **kwargs: Any) -> None:
        try:
            await test(*args, **kwargs)
        finally:
            if "store" in kwargs:
                await kwargs["store"].close()

    @functools.wraps(test)
    def run(*args: Any, **kwargs: Any) -> None:
        asyncio.run(told(*args, **kwargs))

    return run


def at(offset: int) -> Checkpoint:
    """Return a checkpoint whose position is derived from the offset."""
    return Checkpoint(offset, Position(0, offset // 2))


async def write(store: Store, *ops: Op) -> None:
    """Apply one more batch."""
    stored = await store.checkpoint(0)
    before = stored.offset if stored else 0
    assert await store.apply(0, before, ops, at(before + 1)) == "applied"

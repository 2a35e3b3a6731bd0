"""Waiting for a position: waiters share one poll, polling stops without waiters, and outages are retried."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from typing import Any

import pytest

from mnemolog.cluster.commands import CheckpointPoller
from mnemolog.domain.ports.storage import Checkpoint
from mnemolog.domain.values.errors import Corrupt, Unavailable
from mnemolog.domain.values.records import Position
from tests.support.doubles.store import MemoryStore

pytestmark = pytest.mark.unit

_TIMEOUT = 10.0


class Watched(MemoryStore):
    """A store that reports each read of its checkpoint, and can be made to fail."""

    def __init__(self) -> None:
        super().__init__()
        self.looks: asyncio.Queue[None] = asyncio.Queue()
        self.trouble: list[Exception] = []

    async def read_checkpoint(self, partition: int) -> Checkpoint | None:
        """Report the read, and raise the next queued error."""
        self.looks.put_nowait(None)
        if self.trouble:
            raise self.trouble.pop(0)
        return await super().read_checkpoint(partition)

    async def come(self, offset: int) -> None:
        """Advance the checkpoint to a command offset."""
        at = await self.checkpoint(0)
        await self.apply(0, at.offset if at else 0, (), Checkpoint(offset, Position(0, offset)))


def played(story: Callable[[Watched, CheckpointPoller], Coroutine[Any, Any, None]]) -> Watched:
    """Run a scenario with a store and its poller, and return the store."""

    async def play() -> Watched:
        store = Watched()
        visible = CheckpointPoller(store)
        async with asyncio.timeout(_TIMEOUT):
            await story(store, visible)
        await visible.stop()
        return store

    return asyncio.run(play())


def test_guarantee_5_each_waiter_returns_once_its_position_is_visible() -> None:

    async def story(store: Watched, visible: CheckpointPoller) -> None:
        first, second = (asyncio.create_task(visible.wait(0, Position(0, at))) for at in (1, 2))
        for _ in range(3):
            await store.looks.get()
        assert not first.done()
        await store.come(1)
        await first
        assert not second.done()
        await store.come(2)
        await second

    played(story)


def test_polling_stops_when_the_last_waiter_leaves() -> None:

    async def story(store: Watched, visible: CheckpointPoller) -> None:
        await store.come(1)
        await visible.wait(0, Position(0, 1))
        gone = asyncio.create_task(visible.wait(0, Position(0, 9)))
        for _ in range(3):
            await store.looks.get()
        (look,) = (task for task in asyncio.all_tasks() if task.get_name().startswith("mnemolog-visible"))
        gone.cancel()
        await look

    played(story)


def test_guarantee_5_an_unavailable_store_is_retried() -> None:

    async def story(store: Watched, visible: CheckpointPoller) -> None:
        store.trouble = [Unavailable("away"), Unavailable("still away")]
        await store.come(1)
        await visible.wait(0, Position(0, 1))

    assert played(story).looks.qsize() == 3


def test_a_corrupt_store_raises_in_the_current_waiters_only() -> None:

    async def story(store: Watched, visible: CheckpointPoller) -> None:
        store.trouble = [Corrupt("two checkpoints")]
        await store.come(1)
        with pytest.raises(Corrupt, match="two checkpoints"):
            await visible.wait(0, Position(0, 1))
        await visible.wait(0, Position(0, 1))

    played(story)

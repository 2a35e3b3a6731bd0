"""Projectors and readers on a real Redis."""

from __future__ import annotations

import asyncio
import functools
from collections.abc import Awaitable, Callable
from typing import Any, Protocol

from mnemolog.domain.ports.queries import Filter
from mnemolog.domain.values.errors import Unavailable
from mnemolog.projections.projector import Projector
from mnemolog.projections.queries import StoreQueries
from mnemolog.projections.redis_store.store import RedisStore
from tests.support.doubles.store import MemoryStore
from tests.support.histories import Told
from tests.support.redis_stores import Corner
from tests.support.simulation.clients import TENANTS
from tests.support.store_comparison import same_answers, same_store

N = 4


def story(test: Callable[..., Awaitable[None]]) -> Callable[..., None]:
    """Run an async test in its own event loop."""

    @functools.wraps(test)
    def run(*args: Any, **kwargs: Any) -> None:
        asyncio.run(test(*args, **kwargs))  # type: ignore[arg-type]

    return run


class Addressed(Protocol):
    """Any object with a URL that clients can connect to."""

    @property
    def url(self) -> str:
        """The address."""
        ...


class Deployment:
    """A growing log, a projector per partition that survives errors, and a separate reader."""

    def __init__(self, server: Addressed, seed: int) -> None:
        self.history = Told(seed, N)
        self.corner = Corner(server.url)
        self.store = self.corner.store()
        self.reader = self.corner.store()
        self.projectors = [Projector(self.history.log, self.store, p) for p in range(N)]
        self.refused = 0

    async def project(self) -> None:
        """Run every projector to the end of its log. Redis must be available."""
        for projector in self.projectors:
            while await projector.step():
                pass

    async def suffer(self, done: asyncio.Event) -> None:
        """Keep projecting, even while Redis is unavailable."""
        while not done.is_set():
            try:
                await self.project()
            except Unavailable:
                self.refused += 1
            await asyncio.sleep(0.002)

    async def expect(self) -> None:
        """Make the reader require views that have caught up with the end of the log."""
        for p in range(N):
            self.reader.expect(p, await self.history.log.end(p))

    async def memory(self) -> MemoryStore:
        """Return an in-memory projection of the log."""
        memory = MemoryStore()
        for p in range(N):
            projector = Projector(self.history.log, memory, p)
            while await projector.step():
                pass
        return memory

    async def recovered(self) -> None:
        """Project to the end, retrying once for a connection broken by a Redis restart."""
        try:
            await self.project()
        except Unavailable:
            await self.project()

    async def settled(self) -> None:
        """Assert that Redis matches the log for every query."""
        await self.recovered()
        await self.expect()
        memory = await self.memory()
        await same_store(self.corner, self.reader, memory, N)
        await same_answers(StoreQueries(self.reader, N), StoreQueries(memory, N))

    async def close(self) -> None:
        await self.corner.close()


async def counted(store: RedisStore | MemoryStore) -> list[int]:
    """Count the memories of every tenant over all partitions."""
    return [await StoreQueries(store, N).count_memories(tenant, Filter()) for tenant in TENANTS]

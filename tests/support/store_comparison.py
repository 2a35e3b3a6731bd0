"""Compare two stores by their rows and by their answers."""

from __future__ import annotations

from mnemolog.domain.ports.queries import EventFilter, Filter, SessionFilter
from mnemolog.domain.ports.storage import Match
from mnemolog.projections.queries import StoreQueries
from mnemolog.projections.redis_store.store import RedisStore
from tests.support.doubles.store import MemoryStore
from tests.support.redis_stores import Corner
from tests.support.simulation.clients import TENANTS


async def same_store(corner: Corner, redis: RedisStore, memory: MemoryStore, partitions: int) -> None:
    """Assert equal rows, pages, counts and checkpoints, and no extra keys in Redis."""
    keys = 0
    for p in range(partitions):
        rows, places = memory.all_rows.get(p, {}), memory.all_places.get(p, {})
        indexes = {index for index, _ in places.values()}
        assert await redis.checkpoint(p) == await memory.checkpoint(p)
        assert await redis.rows(p, list(rows)) == list(rows.values())
        for index in indexes:
            assert await redis.page(p, index) == list(await memory.page(p, index))
            assert await redis.count(p, index) == await memory.count(p, index)
        if (checkpoint := await memory.checkpoint(p)) is not None:
            keys += 1 + bool(checkpoint.command)  # Control records alone store no command id.
        keys += len(rows) + len(indexes)
        for name in memory._lists.get(p, {}):
            assert list(await redis.offsets(p, name, limit=10_000)) == list(await memory.offsets(p, name, limit=10_000))
        keys += len(memory._lists.get(p, {})) + bool(indexes)  # lists of offsets, and the directory of indexes

    # Ignore the queue of indexes that need search blocks, which is not part of the views.
    stored = [key for key in await corner.keys() if not key.endswith(":block-queue")]
    assert len(stored) == keys > partitions


async def same_answers(redis: StoreQueries, memory: StoreQueries) -> None:
    """Assert equal answers to the APIs' queries."""
    for tenant in TENANTS:
        for wanted in (Filter(), Filter(agent="bot"), Filter(invoker="ann"), Filter(contains=(Match("content", "e"),))):
            for skip, limit in ((0, None), (0, 3), (2, 5)):
                assert await redis.memories(tenant, wanted, skip, limit) == await memory.memories(
                    tenant, wanted, skip, limit
                )
                assert await redis.messages(tenant, wanted, skip, limit) == await memory.messages(
                    tenant, wanted, skip, limit
                )
            assert await redis.count_memories(tenant, wanted) == await memory.count_memories(tenant, wanted)
            assert await redis.count_messages(tenant, wanted) == await memory.count_messages(tenant, wanted)
        assert await redis.policy(tenant) == await memory.policy(tenant)
        for user in ("u0", "u1"):
            spaces = await memory.spaces(tenant, user, None, 0, 100)
            assert await redis.spaces(tenant, user, None, 0, 100) == spaces
            for space in spaces.items:
                sessions = await memory.sessions(tenant, space["id"], SessionFilter(), 0, 100)
                assert await redis.sessions(tenant, space["id"], SessionFilter(), 0, 100) == sessions
                for session in sessions.items:
                    for events in (EventFilter(), EventFilter(type="user"), EventFilter(last=2)):
                        found = await redis.events(tenant, session["id"], events)
                        assert found == await memory.events(tenant, session["id"], events)
    assert await redis.all_clients() == await memory.all_clients()

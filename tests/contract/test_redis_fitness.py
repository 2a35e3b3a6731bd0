"""A Redis that could evict data is rejected with an explanation, before it can return incomplete lists."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterator

import pytest

from mnemolog.domain.ports.storage import Checkpoint, Match
from mnemolog.domain.values.errors import Unavailable
from mnemolog.domain.values.records import Position
from mnemolog.domain.values.view_ops import Put, Rank
from mnemolog.projections.redis_store import fitness
from mnemolog.projections.redis_store.client import connect
from mnemolog.projections.redis_store.store import RedisStore
from tests.support.redis_servers import RedisServer

pytestmark = pytest.mark.contract
ONE = Checkpoint(1, Position(0, 1))
ROWS = [op for n in range(5) for op in (Put(f"k{n}", {"n": n}), Rank(f"k{n}", "f", "i", n))]


@pytest.fixture
def server() -> Iterator[RedisServer]:
    """Return a server with a memory limit and eviction turned off."""
    made = RedisServer("--maxmemory", "50mb")
    yield made
    made.remove()


def told(server: RedisServer, story: Callable[[RedisStore], Awaitable[None]]) -> None:

    async def whole() -> None:
        store = RedisStore(connect(server.url))
        store.expect(0, 0)
        try:
            await story(store)
        finally:
            await store.close()

    asyncio.run(whole())


def test_a_redis_that_may_evict_is_rejected_until_its_policy_is_fixed(server: RedisServer) -> None:
    server.ask("CONFIG", "SET", "maxmemory-policy", "allkeys-lru")

    async def story(store: RedisStore) -> None:
        for asked in (store.read_checkpoint(0), store.page(0, "i"), store.apply(0, 0, ROWS, ONE)):
            with pytest.raises(Unavailable, match=r"is allkeys-lru.*set maxmemory-policy to noeviction"):
                await asked
        server.ask("CONFIG", "SET", "maxmemory-policy", "noeviction")
        assert await store.apply(0, 0, ROWS, ONE) == "applied"
        assert await store.count(0, "i") == 5

    told(server, story)


def test_a_setting_changed_at_runtime_is_detected(server: RedisServer, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(fitness.FitnessCheck.__init__, "__defaults__", (0.0,))

    async def story(store: RedisStore) -> None:
        assert await store.apply(0, 0, ROWS, ONE) == "applied"
        server.ask("CONFIG", "SET", "maxmemory-policy", "allkeys-random")
        with pytest.raises(Unavailable, match="allkeys-random"):
            await store.rows(0, ["k1"])

    told(server, story)


def test_eviction_policies_that_spare_our_keys_are_accepted(server: RedisServer) -> None:
    """Many services evict only expiring keys, and nothing is evicted without a memory limit."""

    async def story(store: RedisStore) -> None:
        assert await store.read_checkpoint(0) is None

    for limit, policy in (("50mb", "volatile-lru"), ("0", "allkeys-lru")):
        server.ask("CONFIG", "SET", "maxmemory", limit)
        server.ask("CONFIG", "SET", "maxmemory-policy", policy)
        told(server, story)


def test_a_missing_row_raises_an_error_that_suggests_a_rebuild(server: RedisServer) -> None:

    async def story(store: RedisStore) -> None:
        await store.apply(0, 0, ROWS, ONE)
        names = await store._versions.names(0)
        assert server.ask("DEL", names.row("k3")) == ":1"
        same = [Match("n", "3", "equals")]
        for asked in (store.page(0, "i"), store.page(0, "i", matches=same), store.count(0, "i", same)):
            with pytest.raises(Unavailable, match="mnemolog projections rebuild"):
                await asked

    told(server, story)


def test_error_recommends_a_rebuild_if_keys_were_already_evicted() -> None:
    """Fixing the setting does not restore evicted keys."""
    said = fitness.explain_eviction({"maxmemory_policy": "allkeys-lfu", "maxmemory": "100", "evicted_keys": "7"})
    assert "already evicted 7 keys, so run mnemolog projections rebuild" in said
    assert not fitness.explain_eviction({})

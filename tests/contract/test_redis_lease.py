"""A Redis lease has one holder, which renews it while alive and stops if it loses it."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator

import pytest

from mnemolog.domain.values.errors import Unavailable
from mnemolog.projections.redis_store.transport import RedisTransport
from mnemolog.projections.redis_store.versions import hold_lease
from tests.support.redis_servers import SHARED
from tests.support.redis_stores import Corner
from tests.support.store_story import story

pytestmark = pytest.mark.contract

SECONDS = 3.0


@pytest.fixture(params=SHARED)
def corner(request: pytest.FixtureRequest) -> Iterator[Corner]:
    """Yield a namespace on the shared server, and clear it afterwards."""
    given_one = Corner(SHARED[request.param]())
    yield given_one
    asyncio.run(given_one.clear())


async def left(wire: RedisTransport, key: str) -> int:
    """Return the lease's remaining milliseconds, or a negative number if none exists."""
    (answer,) = await wire.ask(("PTTL", key))
    return int(answer)


@story
async def test_a_lease_is_exclusive_renewed_and_released(corner: Corner) -> None:
    wire, key = corner.wire(), f"{corner.app}:lease"
    async with hold_lease(wire, key, "a", "the work", SECONDS):
        with pytest.raises(Unavailable, match="the work is already running"):
            await hold_lease(wire, key, "b", "the work", SECONDS).__aenter__()
        async with hold_lease(wire, key, "a", "the work", SECONDS):
            pass
        least = await left(wire, key)
        assert least > 0
        while (now := await left(wire, key)) <= least:
            least = now
            await asyncio.sleep(0.05)
    assert await left(wire, key) < 0
    async with hold_lease(wire, key, "b", "the work", SECONDS):
        pass
    await corner.close()


@story
async def test_a_released_lease_is_free_within_the_same_millisecond(corner: Corner) -> None:
    wire, key = corner.wire(), f"{corner.app}:lease"
    for number in range(100):
        async with hold_lease(wire, key, f"holder {number}", "the work", SECONDS):
            assert await wire.ask(("GET", key)) == [f"holder {number}".encode()]
    await corner.close()


@story
async def test_lease_expires_after_its_owner_is_killed(corner: Corner) -> None:
    wire, key = corner.wire(), f"{corner.app}:lease"
    await wire.ask(("SET", key, "killed", "PX", round(SECONDS * 1_000)))
    refused = 0
    while True:
        try:
            async with hold_lease(wire, key, "b", "the work", SECONDS):
                break
        except Unavailable:
            refused += 1
            await asyncio.sleep(0.05)
    assert refused
    await corner.close()


@story
async def test_task_is_stopped_when_it_loses_its_lease(corner: Corner) -> None:
    wire, key = corner.wire(), f"{corner.app}:lease"

    async def work() -> None:
        async with hold_lease(wire, key, "a", "the work", SECONDS):
            await wire.ask(("SET", key, "b", "PX", 60_000))
            await asyncio.Event().wait()

    with pytest.raises(Unavailable, match="it lost its lease in Redis"):
        await work()
    assert await wire.ask(("GET", key)) == [b"b"]
    await corner.close()

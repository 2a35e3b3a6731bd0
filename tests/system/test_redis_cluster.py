"""The views in a Redis Cluster of three nodes, told one address: each partition is found, wherever it goes."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Sequence

import pytest
from redis.asyncio import Redis
from redis.crc import key_slot
from redis.exceptions import MovedError

from mnemolog.domain.values.errors import Unavailable
from mnemolog.projections.projector import Projector
from mnemolog.projections.queries import StoreQueries
from mnemolog.projections.rebuild import Rebuild
from mnemolog.projections.redis_store.client import RedisTransport, connect
from tests.contract.test_store_redis import same_answers, same_store
from tests.doubles.store import MemoryStore
from tests.histories import Told
from tests.redis_stores import Corner
from tests.servers_redis import SLOTS, free_port, shared_cluster

pytestmark = pytest.mark.system
N = 4


async def project(projectors: Sequence[Projector]) -> None:
    """Project to the log's end as workers do: after trouble, again."""
    for projector in projectors:
        working = 1
        while working:
            with contextlib.suppress(Unavailable):
                working = await projector.step()


async def move(url: str, slot: int) -> None:
    """Have a slot, with all that is in it, moved from the node that has it to another."""
    async with Redis.from_url(url, decode_responses=True) as first:
        nodes = await first.execute_command("CLUSTER NODES")  # type: ignore[no-untyped-call]
    here, there = sorted(nodes, key=lambda one: not any(int(a) <= slot <= int(b) for a, b in nodes[one]["slots"]))[:2]
    names = {address: nodes[address]["node_id"] for address in (here, there)}
    host, port = there.split(":")
    async with Redis.from_url(f"redis://{here}") as source, Redis.from_url(f"redis://{there}") as target:
        await target.execute_command("CLUSTER SETSLOT", slot, "IMPORTING", names[here])  # type: ignore[no-untyped-call]
        await source.execute_command("CLUSTER SETSLOT", slot, "MIGRATING", names[there])  # type: ignore[no-untyped-call]
        while keys := await source.execute_command("CLUSTER GETKEYSINSLOT", slot, 100):  # type: ignore[no-untyped-call]
            await source.execute_command("MIGRATE", host, port, "", 0, 5_000, "KEYS", *keys)  # type: ignore[no-untyped-call]
        for node in (target, source):
            await node.execute_command("CLUSTER SETSLOT", slot, "NODE", names[there])  # type: ignore[no-untyped-call]


def test_guarantee_6_views_in_a_cluster_are_what_the_log_says() -> None:
    """Filled, rebuilt beside the live ones, and with a partition that moves to another node while all go on."""
    asyncio.run(_told(shared_cluster()))


async def _told(url: str) -> None:
    history, corner = await Told(31, N).more(200), Corner(url)
    store, reader = corner.store(), corner.store()
    projectors = [Projector(history.log, store, p) for p in range(N)]
    await project(projectors)
    assert (await Rebuild(history.log, corner.versions(), corner.store, N).run()).flipped
    assert await corner.keys("1") == []
    moving = asyncio.create_task(move(url, key_slot(b"{p1}")))
    while not moving.done():
        await history.more(5)
        await project(projectors)
    await moving
    await history.more(50)
    await project(projectors)
    memory = MemoryStore()
    await project([Projector(history.log, memory, p) for p in range(N)])
    for p in range(N):
        reader.expect(p, await history.log.end(p))
    await same_store(corner, reader, memory, N)
    await same_answers(StoreQueries(reader, N), StoreQueries(memory, N))
    await corner.clear()
    await corner.close()


def test_a_node_that_has_gone_is_forgotten() -> None:
    """Its successor is asked for where the client began; without that, a failover would be for ever."""

    async def told() -> None:
        client = connect(shared_cluster())
        wire, key = (
            RedisTransport(client),
            next(f"{{{n}}}" for n in range(99) if key_slot(f"{{{n}}}".encode()) > SLOTS * 2 // 3),
        )
        await wire.ask(("SET", key, "1"))
        client.failed(client.pool(key), MovedError(f"{key_slot(key.encode())} 127.0.0.1:{free_port()}"))
        assert await wire.ask(("GET", key)) == [b"1"]
        await wire.close()

    asyncio.run(told())

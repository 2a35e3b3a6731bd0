"""Views in a three-node Redis Cluster are found from one address, even when partitions move."""

from __future__ import annotations

import asyncio
import random
import time
from collections.abc import AsyncIterator, Sequence
from operator import methodcaller

import pytest
from redis.asyncio import Redis
from redis.crc import key_slot
from redis.exceptions import MovedError

from deploy.stack.kafka import free_port
from mnemolog.domain.values.errors import Unavailable
from mnemolog.projections.projector import Projector
from mnemolog.projections.queries import StoreQueries
from mnemolog.projections.rebuild import Rebuild
from mnemolog.projections.redis_store.client import connect
from mnemolog.projections.redis_store.plan import PartitionKeys
from mnemolog.projections.redis_store.transport import RedisTransport
from tests.support.doubles.store import MemoryStore
from tests.support.histories import Told
from tests.support.redis_servers import SLOTS, run_cluster, shared_cluster
from tests.support.redis_stores import Corner
from tests.support.store_comparison import same_answers, same_store
from tests.support.store_story import story

pytestmark = pytest.mark.system
N = 4


@pytest.fixture
def cluster():
    """Each move gets a new cluster, because a second move would wait for the first to propagate."""
    with run_cluster() as url:
        yield url


async def project(projectors: Sequence[Projector]) -> None:
    """Project to the end of the log, retrying after errors for up to a minute."""
    deadline = time.monotonic() + 60
    for projector in projectors:
        working = 1
        while working:
            try:
                working = await projector.step()
            except Unavailable:
                if time.monotonic() > deadline:
                    raise


async def move_in_steps(url: str, slot: int, size: int, *, last: str = "") -> AsyncIterator[None]:
    """Move a slot's keys to another node in random order, ending with `last`. Yield after every `size` keys."""
    async with Redis.from_url(url, decode_responses=True) as first:
        nodes = await first.execute_command("CLUSTER NODES")  # type: ignore[no-untyped-call]
    here, there = sorted(nodes, key=lambda one: not any(int(a) <= slot <= int(b) for a, b in nodes[one]["slots"]))[:2]
    names = {address: nodes[address]["node_id"] for address in (here, there)}
    host, port = there.split(":")
    async with Redis.from_url(f"redis://{here}") as source, Redis.from_url(f"redis://{there}") as target:
        await target.execute_command("CLUSTER SETSLOT", slot, "IMPORTING", names[here])  # type: ignore[no-untyped-call]
        await source.execute_command("CLUSTER SETSLOT", slot, "MIGRATING", names[there])  # type: ignore[no-untyped-call]
        while keys := await source.execute_command("CLUSTER GETKEYSINSLOT", slot, 10_000):  # type: ignore[no-untyped-call]
            keys.sort(key=lambda key: (key == last, random.Random(key.partition("}")[2]).random()))
            await source.execute_command("MIGRATE", host, port, "", 0, 5_000, "KEYS", *keys[:size])  # type: ignore[no-untyped-call]
            yield
        for node in (target, source):
            await node.execute_command("CLUSTER SETSLOT", slot, "NODE", names[there])  # type: ignore[no-untyped-call]


async def move(url: str, slot: int) -> None:
    """Move a slot to another node in one go."""
    async for _ in move_in_steps(url, slot, 100):
        pass


@story
async def test_guarantee_6_views_in_a_cluster_match_the_log(cluster: str) -> None:
    """The views are filled and rebuilt, and a partition moves to another node meanwhile."""
    history, corner = await Told(31, N).more(200), Corner(cluster)
    store, reader = corner.store(), corner.store()
    projectors = [Projector(history.log, store, p) for p in range(N)]
    await project(projectors)
    assert (await Rebuild(history.log, corner.versions(), corner.store, N).run()).flipped
    assert await corner.keys("1") == []
    moving = asyncio.create_task(move(cluster, key_slot(b"{p1}")))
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
    await corner.close()


@story
async def test_a_read_of_a_half_moved_partition_is_correct_or_fails_with_the_cause(cluster: str) -> None:
    """Rows and indexes move to the other node one at a time, and the checkpoint moves last."""
    history, corner, memory = await Told(31, 1).more(12), Corner(cluster), MemoryStore()
    store = corner.store()
    await project([Projector(history.log, store), Projector(history.log, memory)])
    indexes = [name for name, _ in await memory.names(0, "")]
    reads = [methodcaller("names", 0, "")]
    reads += [methodcaller(read, 0, index) for index in indexes for read in ("page", "count")]
    right, refusals = 0, set()
    checkpoint = PartitionKeys(corner.app, "1", 0).checkpoint
    async for _ in move_in_steps(cluster, key_slot(checkpoint.encode()), 1, last=checkpoint):
        for read in reads:
            try:
                assert await read(store) == await read(memory)
                right += 1
            except Unavailable as error:
                refusals.add(str(error))
    assert right
    assert refusals
    assert [text for text in refusals if "on another node of the cluster, or moving there" not in text] == []
    await same_store(corner, store, memory, 1)
    await corner.close()


@story
async def test_client_falls_back_to_the_seed_address_when_a_node_disappears() -> None:
    """The client falls back to the seed address. Otherwise, it would never recover from a failover."""
    client = connect(shared_cluster())
    wire = RedisTransport(client)
    key = next(f"{{{n}}}" for n in range(99) if key_slot(f"{{{n}}}".encode()) > SLOTS * 2 // 3)
    await wire.ask(("SET", key, "1"))
    client.failed(client.pool(key), MovedError(f"{key_slot(key.encode())} 127.0.0.1:{free_port()}"))
    assert await wire.ask(("GET", key)) == [b"1"]
    await wire.close()

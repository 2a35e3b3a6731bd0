"""Concurrent reads of Redis share a round trip, and keep their replies and their order."""

import asyncio
from contextlib import asynccontextmanager

import pytest

from mnemolog.domain.values.errors import Unavailable
from mnemolog.domain.values.view_ops import Put
from mnemolog.projections.redis_store.link import Script
from mnemolog.projections.redis_store.pipelining import ReadPipeline
from mnemolog.projections.redis_store.transport import RedisTransport
from tests.support.redis_servers import SHARED
from tests.support.redis_stores import Corner
from tests.support.store_story import at, story

pytestmark = [pytest.mark.contract, pytest.mark.parametrize("server", SHARED)]


@asynccontextmanager
async def open_store(server):
    corner = Corner(SHARED[server]())
    store = corner.store()
    try:
        await store.apply(0, 0, [Put(str(number), {"n": number}) for number in range(40)], at(1))
        yield corner, store
    finally:
        await corner.clear()
        await corner.close()


@pytest.fixture
def batch_sizes(monkeypatch):
    sizes = []
    run_all = RedisTransport.run_all

    def run_counted(wire, calls):
        sizes.append(len(calls))
        return run_all(wire, calls)

    monkeypatch.setattr(RedisTransport, "run_all", run_counted)
    return sizes


@story
async def test_concurrent_reads_are_batched_and_receive_the_right_replies(server, batch_sizes):
    async with open_store(server) as (_, store):
        replies = await asyncio.gather(*(store.rows(0, [str(number)]) for number in range(40)))
    assert replies == [[{"n": number}] for number in range(40)]
    assert batch_sizes == [16, 16, 8]


@story
async def test_uncached_script_does_not_desynchronize_pipelined_replies(server):
    async with open_store(server) as (corner, _):
        reads = ReadPipeline(corner.wire())
        known, unknown = Script("return ARGV[1]"), Script(f"return '{corner.app}'")
        await reads.run(known, ["key"], "first")
        replies = await asyncio.gather(reads.run(unknown, ["key"]), reads.run(known, ["key"], "second"))
        assert replies == [corner.app.encode(), b"second"]
        assert await reads.run(known, ["key"], "third") == b"third"


@pytest.mark.parametrize("passes", [1, 2])
@story
async def test_a_cancelled_read_does_not_fail_the_others(server, passes):
    async with open_store(server) as (_, store):
        sender, *others = [asyncio.create_task(store.rows(0, [key])) for key in "012"]
        for _ in range(passes):
            await asyncio.sleep(0)
        assert sender.cancel()
        assert await asyncio.gather(*others) == [[{"n": 1}], [{"n": 2}]]


@story
async def test_a_failed_batch_is_not_sent_again_for_each_read(server, batch_sizes):
    async with open_store(server) as (corner, _):
        reads = ReadPipeline(corner.wire())
        failing = Script("return redis.error_reply('ERR away')")
        errors = await asyncio.gather(*(reads.run(failing, ["key"]) for _ in range(3)), return_exceptions=True)
    assert [type(error) for error in errors] == [Unavailable] * 3
    assert batch_sizes == [3]


@story
async def test_two_ordered_reads_share_one_round_trip(server, batch_sizes):
    async with open_store(server) as (_, store):
        assert await store.read_in_order(lambda: store.page(0, "i"), lambda: store.rows(0, ["1"])) == ([], [{"n": 1}])
    assert batch_sizes == [2]

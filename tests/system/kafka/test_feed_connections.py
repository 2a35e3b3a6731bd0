"""Polls of the change feed reuse their connections to Kafka, and the reuse never changes what they read."""

import asyncio
from concurrent.futures import ThreadPoolExecutor
from contextlib import aclosing

import pytest

from mnemolog import Memory
from mnemolog.cluster import log_pool
from mnemolog.cluster.log_pool import LogPool
from tests.support import brokers
from tests.support.audit.follower import EventCopy
from tests.support.system.gateways import Workers
from tests.support.system.sockets import list_connections, needs_proc
from tests.support.system.stack import Stack
from tests.support.waiting import is_empty, until_async

pytestmark = [pytest.mark.system, needs_proc]


@pytest.fixture
def broker(tmp_path):
    yield from brokers.mortal(tmp_path / "kafka")


def add_events(memory):
    for number in range(8):
        memory.session("order", user=f"user-{number}").add_many([{"type": "paid", "body": {"by": number}}] * 5)


def follow(memory, copy):
    """Read three entries at a time, so that concurrent followers are at different offsets."""
    cursor = None
    while cursor != copy.cursor:
        cursor = copy.cursor
        copy.read(memory, limit=3)


def test_guarantee_5_copies_stay_exact_with_concurrent_followers_and_a_restarted_broker(broker, redis, tmp_path):
    cluster = brokers.Kafka(broker.servers).topics(2)
    with Stack(cluster, redis.url, tmp_path, tenant_rate=0) as stack, ThreadPoolExecutor() as threads:
        gateway = stack.start("serve", "--no-auth")
        memory = stack.enter_context(Memory(str(gateway.http.base_url), patience=300))
        with Workers(cluster, redis.url):
            gateway.wait_ready()
            add_events(memory)
            memory.session("order", user="user-0").update(0, type="refunded")
            memory.session("order", user="user-1").delete_event(1)
            wrong = memory.session("order", user="user-3").add("wrong")
            memory.undo(writer=wrong.writer, user="user-3", since=wrong.stored).apply()
            memory.forget(user="user-2")
            copies = [EventCopy() for _ in range(4)]
            list(threads.map(follow, [memory] * len(copies), copies))
            for copy in copies:
                copy.compare(memory)

        early = EventCopy()
        early.read(memory, limit=10)
        broker.kill()
        broker.start()
        early.compare(memory)
        gateway.stop()
    assert "Unclosed" not in gateway.log.read_text()


def test_a_pool_keeps_its_connections_until_they_fail_are_unused_or_it_is_closed(kafka, monkeypatch):
    cluster = kafka.topics(1)
    before = list_connections("self", cluster.servers)

    def list_new():
        return list_connections("self", cluster.servers) - before

    async def read(pool, then=None):
        async with pool.borrow() as log:
            assert await log.facts(0, 0, 1) == []
            if then is not None:
                await then()
        return log

    async def fail():
        raise KeyError

    async def check():
        monkeypatch.setattr(log_pool, "_IDLE_SECONDS", 3_600)
        async with aclosing(LogPool(cluster)) as pool:
            first = await read(pool)
            connections = list_new()
            assert await read(pool) is first
            assert connections & list_new()

            with pytest.raises(KeyError):
                await read(pool, fail)
            await until_async(list_new, accept=is_empty)

            assert len(set(await asyncio.gather(read(pool), read(pool))) - {first}) == 2
            await read(pool, pool.aclose)  # One log is unused, and the other one is returned after the closing.
            await until_async(list_new, accept=is_empty)

        monkeypatch.setattr(log_pool, "_IDLE_SECONDS", 0.1)
        async with aclosing(LogPool(cluster)) as pool:
            await read(pool)
            await until_async(list_new, accept=is_empty)

    asyncio.run(check())

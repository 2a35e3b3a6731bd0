"""Measuring how full the view store is, against real servers."""

import asyncio
import math
import os
import shutil
import signal

import pytest
from redis import Redis
from redis.crc import key_slot

from mnemolog.domain.values.errors import WriteRefused
from mnemolog.domain.values.view_ops import Put
from mnemolog.projections.redis_store import capacity as capacity_module
from mnemolog.projections.redis_store.capacity import StoreCapacity, parse_disk_usage
from mnemolog.projections.redis_store.client import connect
from mnemolog.projections.redis_store.link import Link
from mnemolog.projections.redis_store.store import RedisStore
from tests.support.redis_servers import KvrocksServer, RedisServer, run_cluster
from tests.support.store_story import at
from tests.support.waiting import until

pytestmark = pytest.mark.contract


@pytest.fixture
def start(request, monkeypatch):
    monkeypatch.setattr(capacity_module, "_CACHE_SECONDS", 0)
    monkeypatch.setattr(capacity_module, "_WAIT_SECONDS", 60)

    def start_server(*settings, kind=RedisServer):
        server = kind(*settings)
        request.addfinalizer(server.remove)
        return server

    return start_server


def ask(url, question, full_percent=90):
    async def run():
        capacity = StoreCapacity(connect(url), "app", 16, full_percent)
        try:
            return await question(capacity)
        finally:
            await capacity.close()

    return asyncio.run(run())


def test_store_is_reported_as_full_before_redis_rejects_writes(start):
    server = start("--maxmemory", "20mb")

    async def fill(capacity):
        with Redis.from_url(server.url) as client:
            while not await capacity.explain_full():
                client.rpush("filling", bytes(100_000))
            with pytest.raises(WriteRefused, match=r"is full \(9[01]% of its memory is used\)"):
                await capacity.require_room()
            assert await asyncio.to_thread(ask, server.url, StoreCapacity.measure_room, 0) == math.inf
            client.delete("filling")
        await capacity.require_room()

    ask(server.url, fill)


@pytest.mark.parametrize(
    ("kind", "settings"), [(RedisServer, ()), (RedisServer, ("--maxmemory", "1")), (KvrocksServer, ())]
)
def test_a_stalled_projector_makes_the_store_count_as_full(start, kind, settings):
    server = start(*settings, kind=kind)
    ask(server.url, StoreCapacity.mark_stall)

    assert ask(server.url, StoreCapacity.measure).ratio == 1
    with pytest.raises(WriteRefused, match=r"stalled.* Enlarge the store"):
        ask(server.url, StoreCapacity.require_room)
    assert "stalled" in ask(server.url, StoreCapacity.explain_full, full_percent=0)
    ask(server.url, StoreCapacity.require_room, full_percent=0)

    ask(server.url, StoreCapacity.clear_stall)
    assert "stalled" not in ask(server.url, StoreCapacity.explain_full)


def test_an_out_of_memory_error_from_redis_suggests_the_remedy(start):
    server = start("--maxmemory", "1")

    async def write():
        store = RedisStore(connect(server.url))
        with pytest.raises(WriteRefused, match="raise its maxmemory"):
            await store.apply(0, 0, [Put("a", {})], at(1))
        await store.close()

    asyncio.run(write())


def test_without_maxmemory_the_limit_is_the_machines_memory(start):
    server = start()
    with Redis.from_url(server.url) as client:
        assert ask(server.url, StoreCapacity.measure).limit == client.info("memory")["total_system_memory"]


def test_a_server_that_refuses_info_is_never_full(start):
    server = start("--rename-command", "INFO", "", "--maxmemory", "1")
    assert ask(server.url, StoreCapacity.measure) is None
    assert ask(server.url, StoreCapacity.explain_full) == ""


def test_the_last_measurement_is_used_while_the_server_hangs(start, monkeypatch):
    server = start("--maxmemory", "20mb")

    async def measure_twice(capacity):
        first = await capacity.measure()
        monkeypatch.setattr(capacity_module, "_WAIT_SECONDS", 0.01)
        os.kill(server.pid, signal.SIGSTOP)
        assert await capacity.measure() == first
        return first

    assert ask(server.url, measure_twice).limit == 20 << 20


@pytest.mark.slow
@pytest.mark.usefixtures("start")
def test_cluster_capacity_is_determined_by_the_fullest_node():
    with run_cluster() as url, Redis.from_url(url) as first:
        slots = first.execute_command("CLUSTER", "SLOTS")
        port = next(node[1] for low, high, node in slots if low <= key_slot(b"p0") <= high)
        assert not url.endswith(f":{port}")
        with Redis("127.0.0.1", port) as other:
            other.config_set("maxmemory", 10 << 20)
        assert ask(url, StoreCapacity.measure).limit == 10 << 20


def test_an_unknown_limit_is_reported_once(start, monkeypatch, caplog):
    """Some managed services leave both `maxmemory` and the machine's memory out of INFO."""
    read_info = Link.read_info

    async def read_less(link, *sections):
        info = await read_info(link, *sections)
        return {name: value for name, value in info.items() if name not in {"maxmemory", "total_system_memory"}}

    async def measure_thrice(capacity):
        return [await capacity.measure() for _ in range(3)]

    server = start()
    assert all(ask(server.url, measure_thrice))
    assert not caplog.messages
    monkeypatch.setattr(Link, "read_info", read_less)
    assert ask(server.url, measure_thrice) == [None] * 3
    assert ["does not report its limit" in message for message in caplog.messages] == [True]


def test_temporary_compaction_files_do_not_count_towards_usage():
    idle = {"used_db_size": "400", "used_disk_size": "400", "disk_capacity": "1000", "is_compacting": "no"}
    compacting = idle | {"used_disk_size": "750", "is_compacting": "yes"}
    assert parse_disk_usage(idle).ratio == parse_disk_usage(compacting).ratio == 0.8
    assert parse_disk_usage({"used_db_size": "400"}).limit == 0


def test_usage_is_unknown_if_first_measured_during_a_compaction(start, monkeypatch, caplog):
    """Kvrocks counts a compaction's finished output files as data, so the store would seem twice as full."""
    read_info = Link.read_info

    async def read_compacting(link, *sections):
        return {**await read_info(link, *sections), "is_compacting": "yes"}

    server = start(kind=KvrocksServer)
    monkeypatch.setattr(Link, "read_info", read_compacting)
    assert ask(server.url, StoreCapacity.measure) is None
    assert not caplog.messages


def test_kvrocks_is_limited_by_half_of_the_disk_that_it_can_use(start):
    server = start(kind=KvrocksServer)
    with Redis.from_url(server.url, protocol=2) as client:
        client.set("filling", bytes(5_000_000))
        client.execute_command("COMPACT")
        until(lambda: client.info("keyspace")["used_db_size"] and client.info("rocksdb")["is_compacting"] == "no")
    usage = ask(server.url, StoreCapacity.measure)
    assert usage.resource == "disk"
    assert 5_000_000 <= usage.used < 11_000_000
    assert 2 * usage.limit - usage.used == pytest.approx(shutil.disk_usage(server.folder).free, rel=0.2)


@pytest.mark.parametrize(("limit", "is_cached"), [("4gb", True), ("1gb", False)])
def test_free_space_is_cached_for_longer_only_when_there_is_plenty_of_it(start, monkeypatch, limit, is_cached):
    monkeypatch.setattr(capacity_module, "_AMPLE_CACHE_SECONDS", 60)
    server = start("--maxmemory", limit)

    async def shrink(capacity):
        await capacity.measure_room()
        with Redis.from_url(server.url) as client:
            client.config_set("maxmemory", 1)
        assert (await capacity.measure_room() > 0) == is_cached
        with pytest.raises(WriteRefused):
            await capacity.require_room()

    ask(server.url, shrink)

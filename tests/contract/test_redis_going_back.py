"""Readers never get rolled-back views, even if they did not see the later write. Old views are deleted."""

import asyncio
import contextlib
from unittest.mock import AsyncMock

import pytest

from deploy.stack.kafka import free_port
from mnemolog.domain.ports.storage import Checkpoint
from mnemolog.domain.values.errors import Unavailable
from mnemolog.domain.values.records import Position
from mnemolog.domain.values.view_ops import Drop, Put
from mnemolog.projections.redis_store import address_watch, store
from mnemolog.projections.redis_store.client import connect
from mnemolog.projections.redis_store.earlier_releases import ABANDONED_SECONDS, AbandonedViews, EarlierViews
from mnemolog.projections.redis_store.store import RedisStore
from mnemolog.projections.redis_store.transport import RedisTransport
from tests.support.redis_servers import RedisServer
from tests.support.waiting import until

pytestmark = pytest.mark.contract
SECRET = [Put("ann", {"text": "has a fever"})]


def at(offset):
    return Checkpoint(offset, Position(0, offset))


@pytest.fixture
def start_redis(request, monkeypatch):
    monkeypatch.setattr(store, "_CATCH_UP_TIMEOUT_SECONDS", 0.5)
    monkeypatch.setattr(address_watch, "_HANDOVER_SECONDS", 0)

    def start(*settings, port=0):
        server = RedisServer("--appendonly", "no", *settings, port=port)
        request.addfinalizer(server.remove)
        return server

    return start


@pytest.mark.parametrize("loss", ["dump", "failover", "demotion", "flush", "dump without INFO"])
def test_guarantee_5_rolled_back_views_are_rejected(loss, start_redis, tmp_path):
    port = free_port()
    server = start_redis(
        "--repl-diskless-sync-delay", "0", *(["--rename-command", "INFO", ""] if "INFO" in loss else []), port=port
    )
    address, ends = tmp_path / "s", []
    address.symlink_to(server.url.removeprefix("unix://"))
    end = 5

    async def find_end(_):
        ends.append(end)
        return end

    async def run():
        nonlocal end
        writer, reader = (
            RedisStore(connect(f"unix://{address}")),
            RedisStore(connect(f"unix://{address}"), find_end=find_end),
        )
        async with contextlib.AsyncExitStack() as stack:
            stack.push_async_callback(writer.close)
            stack.push_async_callback(reader.close)
            await writer.apply(0, 0, SECRET, at(5))
            for _ in range(3):
                assert await reader.rows(0, ["ann"]) != [None]
            assert ends == [5], "the log is not asked for each read"
            assert server.ask("SAVE") == "+OK"
            if loss in {"failover", "demotion"}:
                settings = "--repl-diskless-sync-delay", "0", "--replicaof", "127.0.0.1", str(port)
                replica = start_redis(*settings, port=(replica_port := free_port()))
                until(lambda: replica.ask("DBSIZE") == ":2")
                assert replica.ask("REPLICAOF", "NO", "ONE") == "+OK"
            await writer.apply(0, 5, [Drop("ann")], at(end := 9))
            if loss == "failover":
                address.unlink()
                address.symlink_to(replica.url.removeprefix("unix://"))
                server.kill()
            elif loss == "demotion":  # The reader's connection stays open.
                assert server.ask("REPLICAOF", "127.0.0.1", str(replica_port)) == "+OK"
                until(lambda: server.ask("DBSIZE") == ":2")
                assert server.ask("REPLICAOF", "NO", "ONE") == "+OK"
            elif loss == "flush":
                server.flush()
                await writer.apply(0, 0, SECRET, at(5))
            else:
                server.restart()
            with pytest.raises(Unavailable, match="offset 9 is needed"):
                await reader.rows(0, ["ann"])
            await writer.checkpoint(0)  # This replaces its connection.
            await writer.apply(0, 5, [Drop("ann")], at(9))
            assert await reader.rows(0, ["ann"]) == [None]

    asyncio.run(run())


@pytest.mark.parametrize("outage", ["error", "silence"])
def test_guarantee_5_rolled_back_views_are_rejected_during_and_after_an_outage_of_the_log(
    outage, start_redis, monkeypatch
):
    server, find_end = start_redis(), AsyncMock(return_value=5)

    async def never_answer(_):
        await asyncio.Event().wait()

    async def run():
        writer, reader = RedisStore(connect(server.url)), RedisStore(connect(server.url), find_end=find_end)
        async with contextlib.AsyncExitStack() as stack:
            stack.push_async_callback(writer.close)
            stack.push_async_callback(reader.close)
            await writer.apply(0, 0, SECRET, at(5))
            assert await reader.rows(0, ["ann"]) != [None]
            await writer.apply(0, 5, [Drop("ann")], at(9))
            server.flush()
            await writer.apply(0, 0, SECRET, at(5))

            find_end.side_effect = never_answer if outage == "silence" else Unavailable("Kafka is down")
            with monkeypatch.context() as patch:
                patch.setattr(store, "_LOG_TIMEOUT_SECONDS", 0.01)
                for _ in range(2):
                    with pytest.raises(Unavailable, match="Kafka"):
                        await reader.rows(0, ["ann"])

            find_end.side_effect, find_end.return_value = None, 9
            monkeypatch.setattr(store, "_CATCH_UP_TIMEOUT_SECONDS", 0.01)
            with pytest.raises(Unavailable, match="offset 9 is needed"):
                await reader.rows(0, ["ann"])
            await writer.apply(0, 5, [Drop("ann")], at(9))
            assert await reader.rows(0, ["ann"]) == [None]

    asyncio.run(run())


def test_old_views_are_deleted_once_they_stop_following_the_log(start_redis):
    server, now = start_redis(), 0.0
    old = {"mnemolog:live": "2", "mnemolog:2:{p0}:r:ann": "x", "mnemolog:2:{p1}:at": "1", "other:2:{p0}:at": "1"}

    async def run():
        nonlocal now
        wire, current = RedisTransport(connect(server.url)), RedisStore(connect(server.url))
        await wire.ask(*(("SET", key, value) for key, value in old.items()))
        await current.apply(0, 0, SECRET, at(9))
        abandoned = AbandonedViews(EarlierViews(wire, "mnemolog", 2), 0, lambda: now)
        for offset, dropped in ((5, False), (7, False), (9, False), (9, False), (8, False), (8, True)):
            await wire.ask(("SET", "mnemolog:2:{p0}:at", f"{offset} v8 0:3"))
            assert await abandoned.drop_due(9) is dropped
            now += ABANDONED_SECONDS
        assert await wire.ask(*(("EXISTS", key) for key in [*old, "mnemolog:2:{p0}:at"])) == [1, 0, 1, 1, 0]
        assert await current.rows(0, ["ann"]) != [None]
        await wire.close()
        await current.close()

    asyncio.run(run())

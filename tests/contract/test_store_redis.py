"""The Redis store isolates partitions, uses one slot per call, and rejects reads of lost or rolled-back views."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterator, Sequence
from typing import Any

import hiredis
import pytest
import uvloop
from hypothesis import HealthCheck, example, given, settings
from hypothesis import strategies as st
from redis.crc import key_slot

from mnemolog.domain.ports.storage import Checkpoint, Match
from mnemolog.domain.values.errors import Unavailable
from mnemolog.domain.values.records import Position
from mnemolog.domain.values.view_ops import Drop, Op, Put, Rank, Rescore, Unrank
from mnemolog.projections.projector import Projector
from mnemolog.projections.queries import StoreQueries
from mnemolog.projections.redis_store import versions
from mnemolog.projections.redis_store.client import connect
from mnemolog.projections.redis_store.link import Link, RedisCommand
from mnemolog.projections.redis_store.plan import PartitionKeys, name_release
from mnemolog.projections.redis_store.store import RedisStore
from mnemolog.projections.redis_store.transport import RedisTransport
from tests.support import sample_commands
from tests.support.doubles.store import MemoryStore
from tests.support.effort import scale_examples
from tests.support.histories import Told
from tests.support.pipeline import Pipeline
from tests.support.redis_servers import SHARED, RedisServer, find_cluster_port
from tests.support.redis_stores import Corner
from tests.support.store_comparison import same_answers, same_store
from tests.support.store_story import at, story, write
from tests.support.waiting import until_async

pytestmark = pytest.mark.contract


@pytest.fixture(params=SHARED)
def corner(request: pytest.FixtureRequest) -> Iterator[Corner]:
    """Yield a namespace on the shared server, and clear it afterwards."""
    given_one = Corner(SHARED[request.param]())
    yield given_one
    asyncio.run(given_one.clear())


async def with_store(corner: Corner, test: Callable[[RedisStore], Awaitable[None]]) -> None:
    """Run a test on a store that expects an empty log."""
    store = corner.store()
    for partition in range(4):
        store.expect(partition, 0)
    try:
        await test(store)
    finally:
        await store.close()


# ---- partitions ------------------------------------------------------------------------------------------------------


@story
async def test_partitions_do_not_see_each_other(corner: Corner) -> None:

    async def told(store: RedisStore) -> None:
        for p in range(4):
            ops: list[Op] = [Put("a", {"p": p}), Rank("a", "f", "i", p)]
            if p == 2:
                ops += [Put("b", {}), Rank("b", "f", "i", 9)]
            assert await store.apply(p, 0, ops, at(p + 1)) == "applied"
        for p in range(4):
            assert await store.rows(p, ["a"]) == [{"p": p}]
            assert await store.page(p, "i", limit=1) == [(p, "a", {"p": p})]
            assert await store.count(p, "i") == (2 if p == 2 else 1)
            assert await store.read_checkpoint(p) == at(p + 1)
        assert await store.apply(1, 2, [Drop("a")], at(9)) == "applied"
        assert [await store.count(p, "i") for p in range(4)] == [1, 0, 2, 1]

    await with_store(corner, told)


async def every_call(store: RedisStore) -> None:
    """Apply batches, and read rows, pages, counts and checkpoints, on partitions 5 and 6."""
    for p in (5, 6):
        store.expect(p, 0)
        ops: list[Op] = [
            op for n in range(30) for op in (Put(f"k{n}", {"t": f"text {n}"}), Rank(f"k{n}", "f", f"i{n % 2}", n))
        ]
        assert await store.apply(p, 0, ops, at(1)) == "applied"
        assert await store.apply(p, 0, ops, at(1)) == "duplicate"
        assert await store.apply(p, 7, ops, at(9)) == "behind"
        ops = [Drop("k0"), Rescore("k1", "f", 99), Unrank("k2", "f"), Rank("k3", "g", "other", 1), Put("k4", {})]
        assert await store.apply(p, 1, ops, at(2)) == "applied"
        assert len(await store.rows(p, ["k0", "k1"])) == 2
        assert len(await store.page(p, "i1", skip=1, limit=5, newest_first=True)) == 5
        assert len(await store.page(p, "i1", matches=[Match("t", "text 1")], limit=3)) == 3
        assert await store.count(p, "i1") == 15
        assert await store.count(p, "i1", [Match("t", "text 1")]) == 6
        assert await store.checkpoint(p) == await store.read_checkpoint(p) == at(2)


@pytest.mark.parametrize("corner", ["redis"], indirect=True)
@story
async def test_every_call_uses_a_single_hash_slot(corner: Corner) -> None:
    """Commands issued by scripts must also stay in one hash slot."""
    store = corner.store()
    reader, writer = await _watching(corner.url)
    await every_call(store)
    await store.close()
    wire = corner.wire()
    await wire.ask(("ECHO", "the end"))
    await wire.close()
    slots: dict[str, set[int]] = {}
    seen = set()
    async for words in _heard(reader, "the end"):
        seen.add(words[0].upper())
        for word in words[1:]:
            if word.startswith(f"{name_release(corner.app)}:1:"):
                slots.setdefault(word.split(":")[3], set()).add(key_slot(word.encode()))
    writer.close()
    await writer.wait_closed()
    assert {"MSET", "ZADD", "ZREM", "UNLINK", "WATCH", "EXEC", "GET", "ZRANGE"} <= seen
    assert slots == {"{p5}": {key_slot(b"{p5}")}, "{p6}": {key_slot(b"{p6}")}}
    assert slots["{p5}"] != slots["{p6}"]


async def _watching(url: str) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    if not url.startswith("unix://"):
        pytest.skip("MONITOR is read on the local server only")
    reader, writer = await asyncio.open_unix_connection(url.removeprefix("unix://"), limit=1 << 24)
    writer.write(b"MONITOR\r\n")
    assert await reader.readline() == b"+OK\r\n"
    return reader, writer


async def _heard(reader: asyncio.StreamReader, last: str) -> Any:
    while True:
        async with asyncio.timeout(10):
            line = (await reader.readline()).decode()
        words = [word.strip('"') for word in line.rstrip().split('" "')]
        words[0] = words[0].rpartition('"')[2]
        if last in words:
            return
        yield words


@story
async def test_every_call_works_in_cluster_mode() -> None:
    """Cluster mode rejects cross-slot calls, even inside scripts."""
    port = find_cluster_port()
    server = RedisServer("--cluster-enabled", "yes", "--cluster-require-full-coverage", "no", port=port)
    try:
        for first in range(0, 16_384, 1024):
            assert server.ask("CLUSTER", "ADDSLOTS", *map(str, range(first, first + 1024))) == "+OK"
        await until_async(lambda: server.ask("SET", "up", "1") == "+OK", 0.05)
        assert server.ask("MSET", "a", "1", "b", "2").startswith("-CROSSSLOT")
        store = Corner(server.url).store()
        await every_call(store)
        await store.close()
    finally:
        server.remove()


# ---- what a reader may be told ---------------------------------------------------------------------------------------


@story
async def test_guarantee_5_a_read_without_a_checkpoint_is_unavailable_unless_the_log_is_empty(corner: Corner) -> None:
    store = corner.store()
    for ask in (store.rows(0, ["a"]), store.page(0, "i"), store.count(0, "i"), store.read_checkpoint(0)):
        with pytest.raises(Unavailable, match="being refilled"):
            await ask
    store.expect(0, 0)
    assert await store.count(0, "i") == 0
    assert await store.checkpoint(0) is None
    await store.close()


@story
async def test_guarantee_5_a_read_is_unavailable_until_the_expected_offset_is_projected(corner: Corner) -> None:
    """On startup, a gateway expects the views to have reached the end offset of each partition."""
    writer, reader = corner.store(), corner.store()
    await writer.apply(0, 0, [Put("a", {"n": 1})], at(5))
    reader.expect(0, 6)
    with pytest.raises(Unavailable, match=r"below offset 5.*offset 6 is needed"):
        await reader.rows(0, ["a"])
    await writer.apply(0, 5, [], at(6))
    assert await reader.rows(0, ["a"]) == [{"n": 1}]
    await writer.close()
    await reader.close()


@story
async def test_guarantee_5_every_read_detects_a_missing_or_rolled_back_checkpoint(corner: Corner) -> None:
    writer, reader = corner.store(), corner.store()
    await writer.apply(0, 0, [Put("a", {"t": "x"}), Rank("a", "f", "i", 1)], at(5))
    assert await reader.count(0, "i") == 1
    wire = corner.wire()
    for damage in (
        ("SET", PartitionKeys(corner.app, "1", 0).checkpoint, "4 0:2"),
        ("DEL", PartitionKeys(corner.app, "1", 0).checkpoint),
    ):
        await wire.ask(damage)
        match = [Match("t", "x")]
        for ask in (reader.rows(0, ["a"]), reader.page(0, "i"), reader.count(0, "i"), reader.read_checkpoint(0)):
            with pytest.raises(Unavailable):
                await ask
        for ask in (reader.page(0, "i", matches=match), reader.count(0, "i", match)):
            with pytest.raises(Unavailable):
                await ask
        assert (await reader.checkpoint(0) or at(0)).offset < 5
    await wire.close()
    await writer.close()
    await reader.close()


@story
async def test_slow_read_stays_valid_after_a_later_read_sees_a_newer_checkpoint(corner: Corner) -> None:
    """Concurrent reads can finish out of order, and the earlier read is still valid."""
    writer, reader = corner.store(), corner.store()
    await write(writer, Put("a", {"n": 1}))
    asked, answered = asyncio.Event(), asyncio.Event()
    ask = reader._wire.ask

    async def slow(*commands: Any) -> Any:
        answer = await ask(*commands)
        asked.set()
        await answered.wait()
        return answer

    assert await reader.read_checkpoint(0) == at(1)
    reader._wire.ask = slow  # type: ignore[method-assign]
    early = asyncio.create_task(reader.read_checkpoint(0))
    await asked.wait()
    reader._wire.ask = ask  # type: ignore[method-assign]
    await writer.apply(0, 1, [], at(2))
    assert await reader.read_checkpoint(0) == at(2)
    answered.set()
    assert await early == at(1)
    await writer.close()
    await reader.close()


@story
async def test_every_redis_failure_raises_unavailable_with_the_reason() -> None:
    """Redis may be unreachable, slow, read-only, full or loading."""
    server = RedisServer()
    store = Corner(server.url).store()
    await write(store, Put("a", {"n": 1}))
    try:
        server.ask("REPLICAOF", "127.0.0.1", "1")
        with pytest.raises(Unavailable, match=r"READONLY|read only"):
            await store.apply(0, 1, [Put("a", {"n": 2})], at(2))
        server.ask("REPLICAOF", "NO", "ONE")
        server.ask("CONFIG", "SET", "maxmemory", "1")
        with pytest.raises(Unavailable, match=r"(?i)oom|maxmemory|discarded"):
            await store.apply(0, 1, [Put("a", {"n": 2}), Rank("a", "f", "i", 1)], at(2))
        server.ask("CONFIG", "SET", "maxmemory", "0")
        assert await store.rows(0, ["a"]) == [{"n": 1}]
        assert await store.checkpoint(0) == at(1)
        server.kill()
        for ask in (store.rows(0, ["a"]), store.apply(0, 1, [], at(2)), store.checkpoint(0)):
            with pytest.raises(Unavailable, match="Redis"):
                await ask
        server.start()
        assert await store.rows(0, ["a"]) == [{"n": 1}]
        assert await store.apply(0, 1, [], at(2)) == "applied"
    finally:
        await store.close()
        server.remove()


@story
async def test_a_redis_that_hangs_is_unavailable_on_a_new_connection_too() -> None:
    """The server accepts connections but never replies, like a frozen process. Abandoned connections are closed too."""
    connected: asyncio.Queue[asyncio.Task[None]] = asyncio.Queue()

    async def hang(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        connected.put_nowait(asyncio.current_task())
        await reader.read()
        writer.close()

    server = await asyncio.start_server(hang, "127.0.0.1", 0)
    url = "redis://{}:{}".format(*server.sockets[0].getsockname())
    hasty, patient = connect(url, timeout=0.2), connect(url)
    try:
        async with asyncio.timeout(20):
            with pytest.raises(Unavailable, match="Redis"):
                await RedisTransport(hasty).ask(("PING",))
            while not connected.empty():
                await connected.get_nowait()
            asked = asyncio.create_task(RedisTransport(patient).ask(("PING",)))
            closed = await connected.get()
            asked.cancel()
            await closed
    finally:
        await hasty.aclose()
        await patient.aclose()
        server.close()


@story
async def test_chained_cluster_redirects_are_followed() -> None:
    """While a slot moves, a node may redirect to the former owner, which redirects again."""
    answer = b"$3\r\ntea\r\n"
    nodes = []
    for _ in range(3):

        async def node(reader: asyncio.StreamReader, writer: asyncio.StreamWriter, said: bytes = answer) -> None:
            commands = hiredis.Reader()
            while data := await reader.read(1 << 16):
                commands.feed(data)
                while commands.gets() is not False:
                    writer.write(said)
            writer.close()

        nodes.append(await asyncio.start_server(node, "127.0.0.1", 0))
        port = nodes[-1].sockets[0].getsockname()[1]
        answer = b"-MOVED %d 127.0.0.1:%d\r\n" % (key_slot(b"k"), port)
    wire = RedisTransport(connect(f"redis://127.0.0.1:{port}"))
    assert await wire.ask(("GET", "k")) == [b"tea"]
    await wire.close()
    for one in nodes:
        one.close()


# ---- projectors ------------------------------------------------------------------------------------------------------


@story
async def test_guarantee_6_competing_projectors_apply_each_batch_exactly_once(corner: Corner) -> None:
    """Projectors that lose the race receive `duplicate`."""
    stores = [corner.store() for _ in range(3)]

    async def project(store: RedisStore) -> list[str]:
        return [
            await store.apply(0, n, [Put("a", {"n": n}), Rank(f"k{n}", "f", "i", n)], at(n + 1)) for n in range(100)
        ]

    answers = await asyncio.gather(*map(project, stores))
    for batch in zip(*answers, strict=True):
        assert sorted(batch) == ["applied", "duplicate", "duplicate"]
    assert await stores[0].count(0, "i") == 100
    assert await stores[0].rows(0, ["a"]) == [{"n": 99}]
    for store in stores:
        await store.close()


class Late(Link):
    """A link that borrows another link's connection and delays its transactions."""

    def __init__(self, other: Link) -> None:
        super().__init__(other._connection, other._timeout)
        self.begun, self.late = asyncio.Event(), asyncio.Event()

    async def transaction(self, commands: Sequence[RedisCommand]) -> list[Any] | None:
        self.begun.set()
        await self.late.wait()
        return await super().transaction(commands)


@story
async def test_guarantee_5_discarded_views_are_rejected_at_once_and_removed_before_new_ones_are_written(
    corner: Corner,
) -> None:
    """A delayed concurrent cleanup must not delete the new rows. Other partitions are unaffected."""
    store, reader, wire = corner.store(), corner.store(), corner.wire()
    for p in (0, 1):
        await store.apply(p, 0, [Put(f"k{n}", {"n": n}) for n in range(2_000)], at(9))
    await store.discard(0)
    reader.expect(0, 0)
    with pytest.raises(Unavailable, match="it has nothing"):
        await reader.rows(0, ["k0"])
    names = PartitionKeys(corner.app, "1", 0)
    await wire.ask(("GET", names.checkpoint))
    async with wire.link(names.checkpoint) as link:
        zombie = Late(link)
        removing = asyncio.create_task(versions.remove(zombie, names))
        await zombie.begun.wait()
        assert await store.apply(0, 0, [Put(f"k{n}", {"new": n}) for n in range(1_000)], at(5)) == "applied"
        zombie.late.set()
        await removing
    rows = await reader.rows(0, [f"k{n}" for n in range(2_000)])
    assert rows == [{"new": n} for n in range(1_000)] + [None] * 1_000
    assert await reader.rows(1, ["k1999"]) == [{"n": 1999}]
    for one in (store, reader, wire):
        await one.close()


@story
async def test_guarantee_2_readers_see_whole_batches_only(corner: Corner) -> None:
    writer, reader = corner.store(), corner.store()
    rows = [op for n in range(60) for op in (Put(f"k{n:02}", {"t": "x"}), Rank(f"k{n:02}", "f", "i", n))]
    await writer.apply(0, 0, [*rows, Put("a", {"n": 0}), Put("b", {"n": 0})], at(1))
    done = asyncio.Event()

    async def reading() -> int:
        reads = 0
        while not done.is_set():
            a, b = await reader.rows(0, ["a", "b"])
            assert a == b
            page = await reader.page(0, "i", limit=50, matches=[Match("t", "x")] if reads % 2 else [])
            assert len(page) == 50
            assert await reader.count(0, "i") == 60
            reads += 1
        return reads

    async def writing() -> None:
        for n in range(1, 150):
            gone, new = f"k{n % 60:02}", f"k{n % 60:02}"
            ops: list[Op] = [
                Put("b", {"n": n}),
                Drop(gone),
                Put(new, {"t": "x"}),
                Rank(new, "f", "i", n),
                Put("a", {"n": n}),
            ]
            await writer.apply(0, n, ops, at(n + 1))
        done.set()

    counts = await asyncio.gather(reading(), writing())
    assert counts[0]
    await writer.close()
    await reader.close()


@story
async def test_guarantee_7_a_dropped_row_leaves_no_key_behind(corner: Corner) -> None:
    store = corner.store()
    await write(
        store,
        Put("a", {"t": "x"}),
        Rank("a", "f", "i", 1),
        Rank("a", "g", "j", 1),
        Put("b", {}),
        Rank("c", "f", "k", 2),
    )
    assert len(await corner.keys()) == 8
    await write(store, Drop("a"), Drop("b"), Drop("c"))
    assert await corner.keys() == [PartitionKeys(corner.app, "1", 0).checkpoint]
    await store.close()


@story
async def test_row_without_fields_still_exists(corner: Corner) -> None:
    """A row without fields or ranks still exists, and an empty `Put` changes nothing."""
    store = corner.store()
    await write(store, Put("a", {}), Put("b", {"x": 1}), Rank("b", "f", "i", 1))
    await write(store, Put("a", {}), Put("b", {}), Unrank("b", "f"))
    await write(store, Put("b", {"": 2}))
    assert await store.rows(0, ["a", "b"]) == [{}, {"x": 1, "": 2}]
    await store.close()


@story
async def test_guarantee_2_a_batch_larger_than_any_buffer_is_still_atomic(corner: Corner) -> None:
    """The batch has 3,000 rows, some of them a megabyte long."""
    store = corner.store()
    big = "long \n" * 170_000
    ops = [
        op
        for n in range(3_000)
        for op in (Put(f"k{n:04}", {"t": big if n % 500 == 7 else "s"}), Rank(f"k{n:04}", "f", "i", n))
    ]
    assert await store.apply(0, 0, ops, at(3_000)) == "applied"
    page = await store.page(0, "i")
    assert [key for _, key, _ in page] == [f"k{n:04}" for n in range(3_000)]
    assert page[::-1] == await store.page(0, "i", newest_first=True)
    assert await store.count(0, "i", [Match("t", "\nlong")]) == 6
    assert await store.count(0, "i", [Match("t", "nlong")]) == 0
    assert await store.count(0, "i", [Match("t", "s")]) == 2_994
    assert [score for score, _, _ in await store.page(0, "i", matches=[Match("t", "long")], skip=2, limit=2)] == [
        1007,
        1507,
    ]
    await store.close()


# ---- the whole right side --------------------------------------------------------------------------------------------


@pytest.mark.parametrize("server", SHARED)
@settings(max_examples=scale_examples(8), deadline=None, suppress_health_check=[HealthCheck.too_slow])
@example(seed=3718)
@example(seed=304539)
@given(seed=st.integers(0, 1 << 32))
def test_guarantee_6_any_history_projected_into_redis_reads_as_in_memory(server: str, seed: int) -> None:
    """Compares every row, index, count and merged list across four partitions, and allows no extra keys."""

    async def told() -> None:
        history = await Told(seed).more(120)
        corner = Corner(SHARED[server]())
        redis, memory = corner.store(), MemoryStore()
        for p in range(history.partitions):
            for store in (redis, memory):
                projector = Projector(history.log, store, p)
                while await projector.step():
                    pass
            redis.expect(p, await history.log.end(p))
        await same_store(corner, redis, memory, history.partitions)
        await same_answers(StoreQueries(redis, 4), StoreQueries(memory, 4))
        await redis.close()
        await corner.clear()

    asyncio.run(told())


@story
async def test_guarantee_6_an_idle_projector_notices_a_rolled_back_store(corner: Corner) -> None:
    history = await Told(1).more(60)
    p = max(range(4), key=lambda n: len(history.log._partitions[n].facts))
    store = corner.store()
    projector = Projector(history.log, store, p)
    while await projector.step():
        pass
    whole = await store.read_checkpoint(p)
    assert whole is not None
    assert whole.offset == await history.log.end(p)
    await corner.clear()
    with pytest.raises(Unavailable):
        await store.count(p, "i")
    while await projector.step():
        pass
    assert await store.read_checkpoint(p) == Checkpoint(whole.offset, Position(*whole.position))
    await store.close()


def test_a_message_of_100_characters_takes_1100_bytes_at_most(request):
    """Redis itself measures the size. Each conversation has ten messages and a different user."""
    line, server = Pipeline(), RedisServer("--appendonly", "no")
    request.addfinalizer(server.remove)
    line.say(
        *(sample_commands.add_messages(*["x" * 100] * 10, agent="assistant", invoker=f"user-{n}") for n in range(150))
    )

    async def measure():
        corner = Corner(server.url)
        corner.app = "mnemolog"
        await Projector(line.log, corner.store()).step()
        full, _, empty = await corner.wire().ask(("INFO", "memory"), ("FLUSHALL",), ("INFO", "memory"))
        await corner.close()
        return [int(info.split(b"used_memory:")[1].split()[0]) for info in (full, empty)]

    full, empty = asyncio.run(measure())
    assert 100 < (full - empty) / 1_500 <= 1_100


def test_connection_reset_raises_unavailable_on_uvloop() -> None:
    async def ask_after_reset() -> None:
        async with Corner().wire().link() as link:
            link._connection._writer.transport.abort()
            await asyncio.sleep(0)
            await link.ask(("PING",))

    with pytest.raises(Unavailable):
        uvloop.run(ask_after_reset())


def test_an_unrelated_runtime_error_is_not_mistaken_for_a_reset_connection() -> None:
    async def fail_while_connected() -> None:
        corner = Corner()
        try:
            async with corner.wire().link():
                raise RecursionError
        finally:
            await corner.close()

    with pytest.raises(RecursionError):
        asyncio.run(fail_while_connected())

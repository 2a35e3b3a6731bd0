"""Redis is killed, flushed, restored from an old dump and rebuilt while projectors and readers run.

A read may fail, but every answer must match an in-memory projection of the same facts (guarantees 5 and 6).
"""

from __future__ import annotations

import asyncio
import random
import shutil
from collections.abc import Callable, Iterator
from unittest.mock import patch

import pytest

from mnemolog.domain.values.errors import Unavailable
from mnemolog.projections.projector import Projector
from mnemolog.projections.rebuild import Rebuild, RebuildResult, drop_leftovers
from mnemolog.projections.redis_store.link import Link
from tests.support.redis_servers import RedisServer
from tests.support.redis_stores import forged
from tests.support.system.redis_deployment import Deployment, N, counted, story

pytestmark = pytest.mark.system


@pytest.fixture
def server() -> Iterator[RedisServer]:
    """Yield a private server."""
    own = RedisServer()
    yield own
    own.remove()


@story
async def test_guarantee_9_killing_redis_during_batches_loses_and_duplicates_nothing(
    server: RedisServer,
) -> None:
    """Redis is killed six times at random moments."""
    here = Deployment(server, seed=11)
    await here.history.more(40)
    done = asyncio.Event()
    projecting = asyncio.create_task(here.suffer(done))
    dice = random.Random(5)
    for _ in range(6):
        await here.history.more(15)
        await asyncio.sleep(dice.random() * 0.02)
        server.kill()
        await here.history.more(5)
        await asyncio.sleep(0.01)
        await asyncio.to_thread(server.start)
    done.set()
    await projecting
    assert here.refused
    await here.settled()
    await here.close()


@story
async def test_guarantee_5_reads_from_a_flushed_redis_fail_until_it_is_refilled(server: RedisServer) -> None:
    """Reads never silently return nothing, and the refill starts without waiting for a new fact."""
    here = Deployment(server, seed=12)
    await here.history.more(200)
    await here.project()
    await here.expect()
    wanted = await counted(here.reader)
    assert any(wanted)
    assert wanted == await counted(await here.memory())
    server.flush()
    with pytest.raises(Unavailable, match="being refilled"):
        await counted(here.reader)
    fresh = here.corner.store()
    for p in range(N):
        fresh.expect(p, await here.history.log.end(p))
    with pytest.raises(Unavailable, match="being refilled"):
        await counted(fresh)
    done = asyncio.Event()
    projecting = asyncio.create_task(here.suffer(done))
    refused = 0
    for _ in range(500):
        try:
            assert await counted(here.reader) == wanted
            break
        except Unavailable:
            refused += 1
        await asyncio.sleep(0.002)
    done.set()
    await projecting
    assert await counted(fresh) == wanted
    await here.settled()
    await here.close()


@story
async def test_guarantee_5_reads_from_an_old_dump_fail_until_it_has_caught_up(server: RedisServer) -> None:
    here = Deployment(server, seed=13)
    await here.history.more(150)
    await here.project()
    server.kill()
    dump = server.folder.with_name(server.folder.name + "-dump")
    shutil.copytree(server.folder, dump, ignore=shutil.ignore_patterns("s"))
    server.start()
    await here.history.more(100)
    await here.settled()
    wanted = await counted(here.reader)
    server.kill()
    shutil.rmtree(server.folder)
    dump.rename(server.folder)
    server.start()
    with pytest.raises(Unavailable, match="is needed"):
        await counted(here.reader)
    await here.recovered()
    assert await counted(here.reader) == wanted
    await here.settled()
    await here.close()


# ---- rebuilds --------------------------------------------------------------------------------------------------------


def rebuild(here: Deployment, told: Callable[[str, int, int], None] = lambda *_: None) -> Rebuild:
    """Return a rebuild, as an operator's process would run it."""
    return Rebuild(here.history.log, here.corner.versions(), here.corner.store, N, told)


@story
async def test_guarantee_6_a_rebuild_goes_live_during_reads_and_writes(server: RedisServer) -> None:
    """No read fails or goes back in time, and the old version is removed."""
    here = Deployment(server, seed=21)
    await here.history.more(200)
    await here.project()
    await here.expect()
    done = asyncio.Event()
    projecting = asyncio.create_task(here.suffer(done))
    steps: list[str] = []

    async def living() -> int:
        reads = 0
        while not done.is_set():
            await here.history.more(2)
            await counted(here.reader)
            reads += 1
            await asyncio.sleep(0.001)
        return reads

    reading = asyncio.create_task(living())
    result = await rebuild(here, lambda what, *_: steps.append(what)).run()
    done.set()
    await projecting
    assert await reading > 5
    assert (result.version, result.differences, result.flipped) == ("2", (), True)
    assert result.compared > 50
    assert list(dict.fromkeys(steps)) == ["fill", "compare", "hand over", "drop version 1"]
    assert await here.corner.keys("1") == []
    assert await here.corner.versions().live() == "2"
    await here.settled()
    await here.close()


@story
async def test_a_rebuild_that_differs_goes_live_only_if_accepted(server: RedisServer) -> None:
    """The comparison names the damaged rows, and accepting the rebuild repairs them."""
    here = Deployment(server, seed=22)
    await here.history.more(150)
    await here.project()
    rows = [key for key in await here.corner.keys("1") if ":r:" in key and "/memory/" in key][:5]
    wire = here.corner.wire()
    for row in rows:
        await wire.ask(("SET", row, forged(*await wire.ask(("GET", row)), content="forged")))
    with patch.object(Link, "ask", autospec=True, side_effect=Link.ask) as round_trips:
        result = await rebuild(here).run()
    assert round_trips.call_count < 2 * result.compared, "samples are read in batches, not singly from each version"
    assert not result.flipped
    assert any(row.endswith(difference.removeprefix("row ")) for row in rows for difference in result.differences)
    assert await here.corner.versions().live() == "1"
    assert await here.corner.keys("2") == [], "no erasure would reach them"
    result = await rebuild(here).run(accept=True)
    assert result.flipped
    await here.settled()
    await here.close()


@story
async def test_a_rebuild_interrupted_during_its_switch_is_resumed(server: RedisServer) -> None:
    """Two of four partitions have switched, and the next rebuild switches the rest."""
    here = Deployment(server, seed=23)
    await here.history.more(150)
    await here.project()
    new = here.corner.store("2")
    for p in range(N):
        projector = Projector(here.history.log, new, p)
        while await projector.step():
            pass
    versions = here.corner.versions()
    assert await versions.move(1, "1", "2")
    assert await versions.move(3, "1", "2")
    await here.history.more(50)
    await here.project()
    await here.expect()
    assert await counted(here.reader) == await counted(await here.memory())
    assert not await versions.move(0, "1", "2")
    assert not await drop_leftovers(versions, range(N))
    result = await rebuild(here).run()
    assert result.flipped
    assert await here.corner.keys("1") == []
    await here.settled()
    with pytest.raises(ValueError, match="is live"):
        async for _ in versions.drop("2", range(N)):
            pass
    await here.close()


@pytest.mark.parametrize("step", ["fill", "drop version 1"])
@story
async def test_guarantee_7_the_leftovers_of_a_killed_rebuild_are_deleted(server: RedisServer, step: str) -> None:
    """Erasures would never reach an abandoned rebuild's rows. A running rebuild's rows must be kept."""
    here = Deployment(server, seed=26)
    await here.history.more(200)
    await here.project()
    versions = here.corner.versions()
    assert not await drop_leftovers(versions, range(N))

    def die(what: str, *_: int) -> None:
        if what == step:
            raise InterruptedError

    with pytest.raises(InterruptedError):
        await rebuild(here, die).run()
    unused = "2" if step == "fill" else "1"
    assert await here.corner.keys(unused)
    async with here.corner.versions().lock_rebuild():
        with pytest.raises(Unavailable, match="already running"):
            await drop_leftovers(versions, range(N))
    assert await drop_leftovers(versions, range(N))
    assert await here.corner.keys(unused) == []
    await here.settled()
    await here.close()


@story
async def test_guarantee_6_one_of_two_concurrent_rebuilds_is_refused(server: RedisServer) -> None:
    """Concurrent rebuilds would fill the same version, and the second would drop the first one's rows."""
    here = Deployment(server, seed=25)
    await here.history.more(200)
    await here.project()
    done = await asyncio.gather(*(rebuild(here).run() for _ in range(2)), return_exceptions=True)
    (refused,) = [one for one in done if isinstance(one, Unavailable)]
    assert "a rebuild of the projections is already running" in str(refused)
    assert [one.flipped for one in done if isinstance(one, RebuildResult)] == [True]
    await here.settled()
    assert (await rebuild(here).run()).version == "3"
    await here.settled()
    await here.close()


@story
async def test_after_a_flush_projectors_and_readers_return_to_the_first_version(server: RedisServer) -> None:
    """A flush also deletes the name of the live version."""
    here = Deployment(server, seed=24)
    await here.history.more(100)
    await here.project()
    assert (await rebuild(here).run()).flipped
    await here.settled()
    server.flush()
    await here.settled()
    assert await here.corner.keys("2") == []
    fresh = here.corner.store()
    assert await counted(fresh) == await counted(here.reader)
    await here.close()

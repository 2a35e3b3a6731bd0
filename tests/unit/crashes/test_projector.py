"""The views match their checkpoint whenever a projector or a rebuild is interrupted, and are completed afterwards."""

import asyncio
from contextlib import asynccontextmanager

import pytest

from mnemolog.domain.ports.storage import Checkpoint
from mnemolog.domain.values.errors import Unavailable
from mnemolog.domain.values.records import CONTROL_KEY, Position
from mnemolog.domain.values.view_ops import Put
from mnemolog.projections.projector import Projector
from mnemolog.projections.rebuild import Rebuild, drop_leftovers
from mnemolog.projections.redis_store import client, transport
from mnemolog.projections.redis_store.link import Link
from mnemolog.projections.redis_store.plan import name_release
from mnemolog.projections.redis_store.store import RedisStore
from mnemolog.projections.redis_store.versions import RedisVersions
from tests.support import sample_commands
from tests.support.crashes.calls import ERRORS, Killed, each_crash, each_pause
from tests.support.doubles.log import MemoryLog
from tests.support.doubles.store import MemoryStore
from tests.support.pipeline import Pipeline
from tests.support.redis_stores import Corner
from tests.support.simulation import invariants
from tests.support.simulation.faults import frozen
from tests.support.store_comparison import same_store

pytestmark = pytest.mark.unit

BATCH = 5
"""The batch size equals the largest command's fact count, so that batch boundaries fall inside commands."""


def make_history(text="tea", partitions=1):
    pipeline = Pipeline(partitions)
    memory = pipeline.say(sample_commands.add_memory(text))
    for user in ("ann", "bob", "cy"):
        pipeline.say(sample_commands.add_messages(text, "hello", invoker=user))
    pipeline.say(sample_commands.add_event(text, count=2), sample_commands.delete_memory(memory))
    pipeline.project()
    return pipeline


async def project(projector):
    while await projector.step():
        pass


async def check_prefix(store, records):
    """Assert that the views reflect exactly the commands before the checkpoint."""
    checkpoint = await store.checkpoint(0)
    applied = [record for record in records if checkpoint and record.offset < checkpoint.offset]
    invariants.whole_commands(applied)
    assert invariants.dump(store) == invariants.dump(await invariants.rebuilt(frozen(applied)))


@pytest.mark.parametrize("error", ERRORS)
def test_guarantee_6_a_projector_applies_whole_commands_with_their_checkpoint(error):
    history = make_history()
    records = history.facts()
    for crash in each_crash(MemoryLog, MemoryStore, error=error):
        store = MemoryStore()
        projector = Projector(history.log, store, batch_size=BATCH)
        with crash:
            asyncio.run(project(projector))
        asyncio.run(check_prefix(store, records))

        asyncio.run(project(Projector(history.log, store) if error is Killed else projector))
        assert invariants.dump(store) == invariants.dump(history.store)


@pytest.mark.parametrize("lost", ["views", "facts"])
def test_guarantee_6_a_projector_detects_views_or_facts_lost_during_an_outage(lost):
    """The replaced log grows past the checkpoint again, so its length alone does not reveal the loss."""
    for crash in each_crash(MemoryLog, MemoryStore, error=Unavailable):
        history, store = make_history(), MemoryStore()
        projector = Projector(history.log, store, batch_size=BATCH)
        with crash:
            asyncio.run(project(projector))
        if not crash.place:
            break

        if lost == "views":
            asyncio.run(store.discard(0))
        else:
            other = Pipeline()
            other.say(*(sample_commands.add_memory(f"coffee {number}") for number in range(20)))
            history.log._partitions = other.log._partitions
        asyncio.run(project(projector))
        assert invariants.dump(store) == invariants.dump(asyncio.run(invariants.rebuilt(history.log)))


# ---- Redis: each request that writes is a step ----


def is_write(_link, *commands):
    return any(command[0] in {"EXEC", "SET", "UNLINK", "DEL", "RENAME"} for command in commands)


def each_redis_crash():
    return each_crash((Link, "ask"), only=is_write)


@asynccontextmanager
async def open_corner():
    corner = Corner()
    try:
        yield corner
    finally:
        await corner.clear()
        await corner.close()


def test_guarantee_6_redis_stores_each_batch_with_its_checkpoint():
    history = make_history()
    records = history.facts()
    first_erasure = next(r.offset for r in records if r.key != CONTROL_KEY and ".erased." in r.headers["ce_type"])

    async def run(crash):
        async with open_corner() as corner:
            requested_at = []

            async def request_rewrite():
                checkpoint = await corner.store().checkpoint(0)
                requested_at.append(checkpoint.offset if checkpoint else 0)

            store = RedisStore(client.connect(corner.url), app=corner.app, dropping=request_rewrite)
            with crash:
                await project(Projector(history.log, store, batch_size=BATCH))
            await store.close()

            store = corner.store()
            if checkpoint := await store.checkpoint(0):
                applied = frozen([record for record in records if record.offset < checkpoint.offset])
                await same_store(corner, store, await invariants.rebuilt(applied), 1)
                # Unless a rewrite is requested, the erased row stays in Redis' files.
                assert requested_at or checkpoint.offset <= first_erasure
                # The files may be rewritten before the row is dropped, so the request is repeated afterwards.
                assert crash.place or requested_at[-1] > first_erasure
            else:
                assert not await corner.keys()

            await project(Projector(history.log, store))
            await same_store(corner, store, history.store, 1)

    for crash in each_redis_crash():
        asyncio.run(run(crash))


def test_guarantee_6_views_of_a_lost_log_are_replaced_in_redis_after_a_kill_at_any_step():
    lost, history = make_history("coffee"), Pipeline()
    history.say(*(sample_commands.add_memory(f"tea {number}") for number in range(2)))
    history.project()

    async def run(crash):
        async with open_corner() as corner:
            await project(Projector(lost.log, corner.store()))
            with crash:
                await project(Projector(history.log, corner.store()))
            store = corner.store()
            await project(Projector(history.log, store))
            await same_store(corner, store, history.store, 1)

    for crash in each_redis_crash():
        asyncio.run(run(crash))


@pytest.mark.parametrize("recovery", ["another rebuild", "the worker's cleanup"])
def test_guarantee_6_a_killed_rebuild_does_not_affect_readers_or_leave_a_copy(recovery):
    """A leftover version would keep its rows forever, because no erasure reaches it."""
    history = make_history(partitions=2)
    assert len(history.store.all_rows) == 2

    async def check_reads(store):
        for partition, rows in history.store.all_rows.items():
            assert await store.rows(partition, list(rows)) == list(rows.values())

    async def run(crash):
        async with open_corner() as corner:
            reader, versions = corner.store(), corner.versions()
            for partition in range(2):
                await project(Projector(history.log, reader, partition))
            with crash:
                await Rebuild(history.log, corner.versions(), corner.store, 2).run()
            await check_reads(reader)
            await check_reads(corner.store())

            await corner.wire().ask(("UNLINK", f"{name_release(corner.app)}:rebuild"))  # The lease expires.
            is_half_moved = await versions.find_successor(0, await versions.live()) is not None
            if recovery == "another rebuild" or is_half_moved:
                assert (await Rebuild(history.log, versions, corner.store, 2).run()).flipped
            await drop_leftovers(versions, range(2))
            await check_reads(reader)
            assert await corner.keys() == await corner.keys(await versions.live())

    for crash in each_redis_crash():
        asyncio.run(run(crash))


@pytest.mark.parametrize("reverse", [False, True])
def test_guarantee_7_a_version_that_is_partly_dropped_is_found_and_dropped_later(monkeypatch, reverse):
    """Redis lists a large version in many pages and in any order. Here, each key is a page."""

    async def scan_one_by_one(*arguments):
        for key in sorted(
            [key async for page in transport.scan_for_deletion(*arguments) for key in page], reverse=reverse
        ):
            yield [key]

    monkeypatch.setattr("mnemolog.projections.redis_store.versions.scan_for_deletion", scan_one_by_one)

    async def run(crash):
        async with open_corner() as corner:
            abandoned = corner.store("2")
            for partition in range(2):
                await abandoned.apply(partition, 0, [Put("ann", {"text": "secret"})], Checkpoint(1, Position(0, 1)))
            with crash:
                await drop_leftovers(corner.versions(), range(2))

            await corner.wire().ask(("UNLINK", f"{name_release(corner.app)}:rebuild"))  # The lease expires.
            await drop_leftovers(corner.versions(), range(2))
            assert not await corner.keys("2")

    for crash in each_redis_crash():
        asyncio.run(run(crash))


def test_guarantee_5_a_write_during_a_rebuild_handover_stays_readable():
    async def run(history, command, pause):
        async with open_corner() as corner:
            live_projector = Projector(history.log, corner.store())
            await project(live_projector)

            async def write():
                await history.log.append(0, [command])
                await history.sequencings[0].step()
                await project(live_projector)

            pause.meanwhile = write
            with pause:
                assert (await Rebuild(history.log, corner.versions(), corner.store, 1).run()).flipped
            rows = (await invariants.rebuilt(history.log)).all_rows[0]
            assert await corner.store().rows(0, list(rows)) == list(rows.values())

    for pause in each_pause((RedisVersions, "move", "make_live")):
        history = make_history()
        asyncio.run(run(history, history.record(sample_commands.add_memory("written meanwhile")), pause))

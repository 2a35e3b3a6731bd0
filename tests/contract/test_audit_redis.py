"""Auditing the views in Redis finds every change and raises no false alarms, even while a projector runs."""

from __future__ import annotations

import asyncio
import os
import random
from collections.abc import Iterator
from typing import Any

import pytest

from mnemolog.audit.log_reader import Differences
from mnemolog.audit.verification.stores import FoldedViews, compare
from mnemolog.projections.projector import Projector, project
from mnemolog.projections.redis_store import client
from mnemolog.projections.redis_store.dump import RedisDump
from mnemolog.projections.redis_store.packing import pack_row, unpack_fields
from tests.support.histories import Told
from tests.support.redis_servers import SHARED
from tests.support.redis_stores import Corner, forged

pytestmark = pytest.mark.contract

CHANGES = int(os.environ.get("MNEMOLOG_TEST_TAMPERINGS", "60"))
PARTITIONS = 2


@pytest.fixture(params=SHARED)
def corner(request: pytest.FixtureRequest) -> Iterator[Corner]:
    """Yield a namespace on the shared server, and clear it afterwards."""
    one = Corner(SHARED[request.param]())
    yield one
    asyncio.run(one.clear())


async def differences(told: Told, dump: RedisDump) -> Differences:
    """Compare every partition."""
    found = Differences()
    for partition in range(PARTITIONS):
        await compare(told.log, dump, FoldedViews(project), partition, found)
    return found


async def changed(ask: Any, corner: Corner, dice: random.Random) -> tuple[str, bytes, bytes]:
    """Make one change, and return its description, the key and the previous value."""
    (keys,) = await ask(("KEYS", f"{corner.app}:*"))
    key = dice.choice(sorted(key for key in keys if not key.endswith((b":at", b":command"))))
    (before,) = await ask(("DUMP", key))
    how = dice.choice(["drop", "edit", "edit", "add"])
    if how == "drop":
        await ask(("UNLINK", key))
    elif b":o:" in key:
        await ask(("RPOP", key))
    elif b":r:" in key:
        (row,) = await ask(("GET", key))
        fields = unpack_fields(row, "key")
        edits = [
            forged(row, **{dice.choice(sorted(fields)): "edited"}),
            pack_row("key", fields, {"f": ("i", 1)}),
            b"noise",
        ]
        await ask(("SET", key, forged(row, more=1) if how == "add" else dice.choice(edits)))
    else:
        (members,) = await ask(("ZRANGE", key, 0, -1))
        member = dice.choice(members)
        if how == "add":
            await ask(("ZADD", key, 0, member + b"x"))
        elif dice.random() < 0.5:
            await ask(("ZREM", key, member))
        else:
            await ask(("ZADD", key, 1, member))
    return f"{how} {key!r}", key, before


async def _tampered(corner: Corner) -> list[str]:
    told = await Told(31, PARTITIONS).more(250)
    store = corner.store()
    for partition in range(PARTITIONS):
        while await Projector(told.log, store, partition).step():
            pass
    dump, wire = RedisDump(client.connect(corner.url), app=corner.app), corner.wire()
    assert await differences(told, dump) == Differences()
    missed = []
    for number in range(CHANGES):
        what, key, before = await changed(wire.ask, corner, random.Random(number))
        if not (await differences(told, dump)).count:
            missed.append(what)
        await wire.ask(("UNLINK", key), ("RESTORE", key, 0, before))
    assert await differences(told, dump) == Differences(), "each change was taken back"
    await dump.close()
    await corner.close()
    return missed


def test_the_audit_finds_every_change_in_redis(corner: Corner) -> None:
    """Covers a missing row or index, and a wrong field, position or member."""
    assert asyncio.run(_tampered(corner)) == []


def test_a_running_projector_causes_no_reported_difference(corner: Corner) -> None:
    """If data changes during a read, the audit rereads it once the checkpoint is stable."""

    async def told() -> None:
        past = await Told(32, PARTITIONS).more(60)
        store, going = corner.store(), True

        async def work() -> None:
            while going:
                for partition in range(PARTITIONS):
                    await Projector(past.log, store, partition).step()
                await past.more(2)

        for partition in range(PARTITIONS):
            await Projector(past.log, store, partition).step()
        working = asyncio.create_task(work())
        dump = RedisDump(client.connect(corner.url), app=corner.app)
        for _ in range(5):
            assert await differences(past, dump) == Differences()
        going = False
        await working
        await dump.close()
        await corner.close()

    asyncio.run(told())

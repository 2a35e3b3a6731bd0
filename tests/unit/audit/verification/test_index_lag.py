"""An audit waits briefly for views or an index that are catching up, and counts what they still lack."""

import asyncio
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from mnemolog.audit.log_reader import Differences
from mnemolog.audit.verification import lag
from mnemolog.audit.verification.vectors import ExpectedVector, Memories, compare_vectors, wait_for_index
from mnemolog.domain.ports.audit import StoredPoint
from mnemolog.domain.ports.storage import Scope
from tests.support.audit import scenes
from tests.support.audit.busy import Folder
from tests.support.sample_commands import add_memory

pytestmark = pytest.mark.unit
VECTOR = ExpectedVector(1, Scope("acme", "assistant", "ann"), "Likes tea.", offset=3)
MEMORIES = {0: Memories({"kept": VECTOR}, {"erased": 7}, 20, {}), 1: Memories({}, {}, 5, {})}


def test_the_audit_stops_waiting_once_the_index_has_processed_the_last_removal(monkeypatch):
    monkeypatch.setattr(lag, "_POLL_SECONDS", 0)
    offsets = iter([None, 4, 7, 8, 20])

    async def checkpoint(partition):
        return next(offsets) if partition == 0 else None

    asyncio.run(wait_for_index(SimpleNamespace(checkpoint=checkpoint), MEMORIES, 60))
    assert list(offsets) == [20]


@pytest.mark.parametrize(("checkpoint", "unindexed", "differing"), [(7, 1, 0), (8, 0, 1)])
def test_guarantee_7_the_vector_of_an_erased_memory_is_always_reported(checkpoint, unindexed, differing):
    async def points():
        for identifier in ("kept", "erased"):
            yield StoredPoint(identifier, 1, "acme", "owner", [1.0])

    vectors = SimpleNamespace(points=points, checkpoint=AsyncMock(return_value=checkpoint), owner=lambda *_: "owner")
    log = SimpleNamespace(end=AsyncMock(return_value=5), facts=AsyncMock(return_value=[]))
    differences = Differences()
    assert asyncio.run(compare_vectors(log, vectors, MEMORIES, differences)) == (2, unindexed)
    assert differences.count == differing


@pytest.mark.parametrize("shares", [0, 2])
def test_facts_that_a_stalled_projector_has_not_reached_are_counted(tmp_path, shares):
    async def write():
        folder = Folder(tmp_path / "m.db")
        await folder.sequencing.start()
        await folder.say(add_memory("one"))
        folder.projector = SimpleNamespace(step=AsyncMock(return_value=False))
        await folder.say(add_memory("two"), add_memory("three"))
        await folder.log.close()
        await folder.store.close()

    asyncio.run(write())
    report, _ = scenes.verify(tmp_path / "m.db", shares=shares)
    assert (report.unprojected, report.found.count) == (2, 0)

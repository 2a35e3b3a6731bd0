"""How a worker starts and stops its partitions, and when a lost store causes a rebalance."""

from __future__ import annotations

import asyncio
import random
from contextlib import nullcontext
from types import SimpleNamespace

import pytest

from mnemolog.workers.hosting.assignment import Assignment
from mnemolog.workers.hosting.balancing import Member, Share
from mnemolog.workers.log.kafka.cluster import Cluster
from tests.support.waiting import until_async

pytestmark = pytest.mark.unit


def assign(assignment, partitions):
    assignment.take_over(Share(owned=frozenset(partitions)), Member())


def test_a_stopping_worker_ignores_a_new_assignment() -> None:
    """A rebalance during shutdown starts no task, and leaves none running."""
    running = set[int]()

    async def work(partition: int) -> None:
        running.add(partition)
        try:
            await asyncio.Event().wait()
        finally:
            await asyncio.sleep(0)  # the new assignment arrives during shutdown
            running.discard(partition)

    async def story() -> None:
        assignment = Assignment(Cluster("nowhere:1", 4), "memory.commands", "sequencer", work)
        share = range(4)
        assign(assignment, share)
        await asyncio.sleep(0)
        assert assignment.partitions == running == {0, 1, 2, 3}
        assign(assignment, share[:2])
        await assignment.wait_for_cancelled_tasks()
        assert assignment.partitions == running == {0, 1}
        assign(assignment, share)
        await assignment.stop()
        assign(assignment, share)
        await assignment.wait_for_cancelled_tasks()
        assert not assignment.partitions
        assert not running

    asyncio.run(story())


def test_guarantee_1_a_reassigned_partition_waits_for_its_old_task() -> None:
    """The old task saves its state as it ends, which must not overwrite the new task's state."""
    saved: list[str] = []

    async def work(_: int) -> None:
        saved.append("begun")
        try:
            await asyncio.Event().wait()
        finally:
            for _ in range(9):  # Yield, so that the new task could start too early.
                await asyncio.sleep(0)
            saved.append("saved")

    async def story() -> None:
        assignment = Assignment(Cluster("nowhere:1", 4), "memory.commands", "sequencer", work)
        share = [0]
        assign(assignment, share)
        await asyncio.sleep(0)
        assign(assignment, [])
        assign(assignment, share)
        await until_async(lambda: saved == ["begun", "saved", "begun"], 0)
        assign(assignment, [])
        await assignment.wait_for_cancelled_tasks()
        assert saved == ["begun", "saved", "begun", "saved"]

    asyncio.run(story())


def test_only_a_lasting_outage_starts_a_rebalance(monkeypatch):
    """Every outage is reported at once, so that peers with the same outage agree in any rebalance."""
    clock = SimpleNamespace(now=0, monotonic=lambda: clock.now)
    monkeypatch.setattr("mnemolog.workers.hosting.assignment.time", clock)
    monkeypatch.setattr("mnemolog.workers.hosting.assignment._PROBE_SECONDS", 0)
    assignment = Assignment(Cluster("nowhere:1", 1), "memory.facts", "projector", None)
    outages = [*range(2, 7), *range(30, 100)]  # in seconds: a short outage, and a long one
    rebalances, reported_at = [], []

    async def probe():
        if assignment._report(Share()).unreachable:
            reported_at.append(clock.now)
        clock.now += 1
        if clock.now == 200:
            await assignment.stop()
        return {0: "no answer"} if clock.now in outages else {}

    def rejoin():
        assignment.take_over(Share(), assignment._report(Share()))
        rebalances.append((clock.now, assignment.joined, "no answer" in assignment.waiting))

    assignment._membership.rejoin = rejoin
    assign(assignment, [])
    asyncio.run(assignment._watch_servers(nullcontext(probe)))

    assert reported_at == outages
    # Only the long outage counts. Its start and end each trigger a rebalance after 13 s.
    assert rebalances == [(43, False, True), (113, True, False)]


@pytest.mark.parametrize("seed", range(3))
def test_a_flapping_store_is_reported_as_unreachable_until_it_stabilizes(monkeypatch, seed):
    """All workers of an overloaded store report the same state, so no partition moves."""
    clock = SimpleNamespace(now=0, monotonic=lambda: clock.now)
    monkeypatch.setattr("mnemolog.workers.hosting.assignment.time", clock)
    monkeypatch.setattr("mnemolog.workers.hosting.assignment._PROBE_SECONDS", 0)
    assignment = Assignment(Cluster("nowhere:1", 1), "memory.facts", "vectors", None)
    chance = random.Random(seed)
    rebalances, reported_at = [], set()

    async def probe():
        if assignment._report(Share()).unreachable:
            reported_at.add(clock.now)
        clock.now += 5
        if clock.now == 1_000:
            await assignment.stop()
        return {0: "no answer"} if clock.now < 900 and chance.random() < 0.5 else {}

    def rejoin():
        assignment.take_over(Share(), assignment._report(Share()))
        rebalances.append(assignment.joined)

    assignment._membership.rejoin = rejoin
    assign(assignment, [])
    asyncio.run(assignment._watch_servers(nullcontext(probe)))

    # The store flaps until 900 s. The first 100 s allow for probes that succeed by chance.
    assert reported_at >= set(range(100, 900, 5))
    assert rebalances == [False, True]


def test_a_member_cut_off_from_its_group_does_not_reclaim_partitions(monkeypatch):
    """Reclaiming a partition would fence the peer that now owns it."""
    monkeypatch.setattr("mnemolog.workers.hosting.assignment.HEARTBEAT_SECONDS", 0)
    assignment = Assignment(Cluster("nowhere:1", 1), "memory.commands", "sequencer", None)
    assign(assignment, [])
    coordinator = SimpleNamespace(coordinator_id=None)
    assignment._membership._consumer = SimpleNamespace(_coordinator=coordinator)

    async def run():
        settling = asyncio.create_task(assignment.settled())
        await asyncio.sleep(0)
        assert not settling.done()
        coordinator.coordinator_id = 1
        await settling

    asyncio.run(run())


def test_a_hanging_standby_is_not_reported_as_caught_up(monkeypatch):
    """After a network cut, the standby would get the partition at once and block it for the whole replay."""
    clock = SimpleNamespace(now=0, monotonic=lambda: clock.now)
    monkeypatch.setattr("mnemolog.workers.hosting.assignment.time", clock)
    assignment = Assignment(Cluster("nowhere:1", 2), "memory.commands", "sequencer", None)
    assignment._share = Share(reserve=frozenset({0, 1}))

    assignment.report_caught_up(0)
    for clock.now in range(20):
        assignment.report_caught_up(1)
    assert assignment._report(Share()).caught_up == {1}

"""Shares of a process: one that comes while it ends is not begun."""

from __future__ import annotations

import asyncio
import random
from contextlib import nullcontext
from types import SimpleNamespace

import pytest

from mnemolog.workers.hosting.assignment import Assignment
from mnemolog.workers.hosting.balancing import Member, Share
from mnemolog.workers.log.kafka_cluster import Cluster
from tests.support.waiting import until_async

pytestmark = pytest.mark.unit


def assign(assignment, partitions):
    assignment.take_over(Share(owned=frozenset(partitions)), Member())


def test_a_share_that_comes_while_handing_over_is_not_taken() -> None:
    """A rebalance that ends in the middle of the end starts no task, and leaves none running."""
    running = set[int]()

    async def work(partition: int) -> None:
        running.add(partition)
        try:
            await asyncio.Event().wait()
        finally:
            await asyncio.sleep(0)  # closing takes a moment, in which the other share comes
            running.discard(partition)

    async def story() -> None:
        assignment = Assignment(Cluster("nowhere:1", 4), "memory.commands", "sequencer", work)
        share = range(4)
        assign(assignment, share)
        await asyncio.sleep(0)
        assert assignment.partitions == running == {0, 1, 2, 3}
        assign(assignment, share[:2])
        await assignment.ended()
        assert assignment.partitions == running == {0, 1}
        assign(assignment, share)
        await assignment.stop()
        assign(assignment, share)
        await assignment.ended()
        assert not assignment.partitions
        assert not running

    asyncio.run(story())


def test_guarantee_1_a_partition_that_comes_back_is_begun_once_the_work_before_has_ended() -> None:
    """Its last act is to save the state: later, that would be over what the new work has saved."""
    saved: list[str] = []

    async def work(_: int) -> None:
        saved.append("begun")
        try:
            await asyncio.Event().wait()
        finally:
            for _ in range(9):  # others may run before it comes to that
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
        await assignment.ended()
        assert saved == ["begun", "saved", "begun", "saved"]

    asyncio.run(story())


def test_a_lost_store_is_reported_at_once_but_starts_a_rebalance_only_if_it_lasts(monkeypatch):
    """So the peers of the first to ask report the same outage, and its end."""
    clock = SimpleNamespace(now=0, monotonic=lambda: clock.now)
    monkeypatch.setattr("mnemolog.workers.hosting.assignment.time", clock)
    monkeypatch.setattr("mnemolog.workers.hosting.assignment._PROBE_SECONDS", 0)
    assignment = Assignment(Cluster("nowhere:1", 1), "memory.facts", "projector", None)
    outages = [*range(2, 7), *range(30, 100)]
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
    asyncio.run(assignment._watch_store(nullcontext(probe)))

    assert reported_at == outages
    assert rebalances == [(43, False, True), (113, True, False)]


@pytest.mark.parametrize("seed", range(3))
def test_a_store_that_fails_probes_by_chance_counts_as_lost_until_it_is_steady(monkeypatch, seed):
    """So all workers of an overloaded server report the same, whenever they are asked, and nothing moves."""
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
    asyncio.run(assignment._watch_store(nullcontext(probe)))

    assert reported_at >= set(range(100, 900, 5))
    assert rebalances == [False, True]

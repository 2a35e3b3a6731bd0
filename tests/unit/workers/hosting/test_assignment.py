"""Shares of a process: one that comes while it ends is not begun."""

from __future__ import annotations

import asyncio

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

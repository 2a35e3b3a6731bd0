"""The routers' pacer, against simulated partitions that process commands at a fixed rate."""

import asyncio
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from mnemolog.domain.events.pacing import MIN_LIMIT
from mnemolog.domain.ports.storage import Checkpoint
from mnemolog.domain.values.errors import Unavailable
from mnemolog.domain.values.records import Position
from mnemolog.workers.inbox import pacing
from mnemolog.workers.inbox.pacing import Pacer

pytestmark = pytest.mark.unit
COST = 20_000
ROUTER_RATE = 500


class Simulation:
    """One router with an endless backlog, spread evenly over partitions. Rates are in commands per second."""

    def __init__(self, monkeypatch, *rates):
        self.rates = list(rates)
        self.now = 0.0
        self.sent = dict.fromkeys(range(len(rates)), 0)
        self.processed = [0.0] * len(rates)
        self.longest_wait = 0.0
        self.reads = 0
        self.batch_sizes = []
        self.is_store_down = False
        self.pacer = Pacer(self.read_checkpoint, lambda: self.now)
        monkeypatch.setattr(pacing, "asyncio", SimpleNamespace(sleep=self.sleep, timeout=asyncio.timeout))

    async def read_checkpoint(self, partition):
        self.reads += 1
        if self.is_store_down:
            raise Unavailable
        return Checkpoint(0, Position(0, int(self.processed[partition])))

    async def sleep(self, seconds):
        self.now += seconds
        for partition, rate in enumerate(self.rates):
            self.processed[partition] = min(self.sent[partition], self.processed[partition] + rate * seconds)
            if rate:
                self.longest_wait = max(self.longest_wait, self.count_queued(partition) / rate)

    def count_queued(self, partition):
        return self.sent[partition] - self.processed[partition]

    def run(self, seconds, cost=COST):
        """Forward for some simulated seconds, and return how many commands the first partition has processed."""

        async def forward():
            deadline = self.now + seconds
            while self.now < deadline:
                loads = [((sum(self.sent.values()) + index) % len(self.rates), cost) for index in range(50)]
                async with self.pacer.admit(loads, self.sent) as count:
                    for partition, _ in loads[:count]:
                        self.sent[partition] += 1
                self.batch_sizes.append(count)
                await self.sleep(count / ROUTER_RATE)

        before = self.processed[0]
        asyncio.run(forward())
        return self.processed[0] - before


@pytest.mark.parametrize("rate", [5, 30, 100])
def test_a_backlog_keeps_the_partitions_busy_and_their_queues_short(monkeypatch, rate):
    simulation = Simulation(monkeypatch, rate, rate)
    assert simulation.run(60) > 0.97 * 60 * rate
    assert simulation.longest_wait < 3


def test_a_stalled_partition_delays_the_others_only_briefly(monkeypatch):
    simulation = Simulation(monkeypatch, 50, 0)
    assert simulation.run(60) > 50 * 53
    assert simulation.longest_wait < 3


def test_the_queue_of_a_recovered_partition_drains_while_the_inbox_keeps_moving(monkeypatch):
    simulation = Simulation(monkeypatch, 50, 0)
    simulation.run(30)
    simulation.rates[1] = 50
    assert simulation.count_queued(1) > 1_000
    assert simulation.run(20) > 0.4 * 20 * 50

    simulation.run(40)
    assert simulation.count_queued(1) < 3 * 50


def test_a_quiet_period_does_not_permit_a_burst_of_large_commands(monkeypatch):
    simulation = Simulation(monkeypatch, 10 * ROUTER_RATE)
    simulation.run(20, cost=1_000)
    simulation.rates[0] = 5
    simulation.run(20, cost=500_000)
    assert simulation.longest_wait < 3


def test_a_pause_between_backlogs_does_not_shrink_the_batches(monkeypatch):
    simulation = Simulation(monkeypatch, 30)
    simulation.run(20)
    simulation.batch_sizes.clear()
    for _ in range(10):
        asyncio.run(simulation.sleep(60))
        simulation.run(0.01)
    assert min(simulation.batch_sizes) > 0.8 * 30  # about one second of work


def test_the_limit_falls_if_a_partition_has_slowed_down_during_a_pause(monkeypatch):
    simulation = Simulation(monkeypatch, 50)
    simulation.run(20)
    asyncio.run(simulation.sleep(60))
    simulation.rates[0] = 10
    simulation.run(30)

    simulation.longest_wait = 0
    simulation.run(30)
    assert simulation.longest_wait < 3


def test_a_batch_waits_for_all_of_its_partitions_instead_of_being_split(monkeypatch):
    simulation = Simulation(monkeypatch, 10, 10)
    assert asyncio.run(admit_behind_full_partition(simulation)) == 3


def test_a_batch_is_split_if_one_of_its_partitions_stays_full(monkeypatch):
    simulation = Simulation(monkeypatch, 10, 0)
    assert asyncio.run(admit_behind_full_partition(simulation)) == 1
    assert simulation.now < 1.5


async def admit_behind_full_partition(simulation):
    """Fill partition 1, then return how many records of a batch for both partitions are admitted."""
    async with simulation.pacer.admit([(1, 2 * MIN_LIMIT)], simulation.sent):
        simulation.sent[1] = 1
    async with simulation.pacer.admit([(0, COST), (1, COST), (0, COST)], simulation.sent) as count:
        return count


def test_the_router_continues_while_the_store_is_down(monkeypatch):
    simulation = Simulation(monkeypatch, 50)
    simulation.is_store_down = True
    simulation.run(25)
    assert simulation.sent[0] >= 25 * ROUTER_RATE - 1
    assert simulation.reads == 3


def test_light_traffic_does_not_read_the_store(monkeypatch):
    simulation = Simulation(monkeypatch, 50)
    simulation.run(0.05, cost=1_000)
    assert (simulation.sent[0], simulation.reads) == (50, 0)


def test_nothing_is_admitted_if_the_wait_for_room_times_out(monkeypatch):
    monkeypatch.setattr(pacing, "_WAIT_SECONDS", 0)
    pacer = Pacer(AsyncMock(return_value=None), lambda: 0.0)

    async def admit():
        async with pacer.admit([(0, MIN_LIMIT)], {0: 1}) as count:
            return count

    async def admit_twice():
        return [await admit(), await admit()]

    assert asyncio.run(admit_twice()) == [1, 0]


def test_a_router_waits_while_another_is_still_sending_the_batch_that_filled_the_partition(monkeypatch):
    """The batch uses capacity already, but is tracked only once it has been sent."""
    simulation = Simulation(monkeypatch, 50)

    async def admit_second():
        async with simulation.pacer.admit([(0, COST)], {0: 2}) as count:
            return count

    async def sleep(seconds):
        await asyncio.sleep(0)
        await simulation.sleep(seconds)

    async def story():
        async with simulation.pacer.admit([(0, MIN_LIMIT)], simulation.sent):
            second = asyncio.create_task(admit_second())
            await asyncio.sleep(0)
            assert (simulation.reads, second.done()) == (1, False)
            simulation.sent[0] = 1
        assert await second == 1

    monkeypatch.setattr(pacing.asyncio, "sleep", sleep)
    asyncio.run(story())

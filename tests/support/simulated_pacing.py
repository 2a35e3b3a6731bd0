"""Run the real `Pacer` and `await_outcomes` against simulated workers, on a simulated clock.

All partitions share one CPU. Like a sequencer, a partition takes a page of up to 1 MiB or 1,000 facts, and its
checkpoint and outcomes appear only when the whole page is done.
"""

import asyncio
import math
import random
import selectors
from collections import deque
from dataclasses import dataclass
from itertools import pairwise
from types import SimpleNamespace
from typing import NamedTuple
from unittest.mock import patch

from mnemolog.cli import paced_publishing
from mnemolog.domain.events.pacing import estimate_cost
from mnemolog.domain.ports.storage import Checkpoint
from mnemolog.domain.values.records import Position
from mnemolog.workers.inbox.pacing import Pacer

FAST, SLOW, VERY_SLOW = 4e6, 6e5, 1.5e5
"""The workers' capacity, in units of cost per second."""
_SENDER_RATE = 8e6
_START, _END = 6.0, 51.0
"""When the paced senders start and stop. Until they start, the unpaced sender builds up its backlog."""


@dataclass(frozen=True)
class Scenario:
    """Routers and `mnemolog publish` send endless events of `size` bytes, beside small live writes.

    With a `lag`, an unpaced sender keeps `busy_partitions` that many seconds behind, until `unpaced_until`.
    """

    partitions: int
    rate: float
    size: int
    routers: int = 1
    publish: bool = False
    lag: float = 0.0
    busy_partitions: int = 1
    unpaced_size: int = 0
    """The size of the unpaced sender's events. With 0, it sends commands of 100 tiny events."""
    unpaced_until: float = math.inf
    live_per_second: float = 4.0
    seed: int = 1

    def __str__(self):
        return " ".join(
            f"{name}={value:g}" for name, value in vars(self).items() if value != getattr(Scenario, name, 0)
        )


class Result(NamedTuple):
    throughput: float
    """The paced senders' fraction of the workers' capacity."""
    slowest_write: float
    """The longest wait of a live write, in seconds."""
    slowed_down: float
    """The fraction of the time for which `mnemolog publish` said that it had slowed down."""


class _Loop(asyncio.SelectorEventLoop):
    """An event loop that jumps to its next timer instead of waiting."""

    def __init__(self):
        self.now = 0.0
        selector = selectors.SelectSelector()
        selector.select = self._skip
        super().__init__(selector)

    def _skip(self, seconds):
        self.now += seconds
        return []

    def time(self):
        return self.now


class _Command(NamedTuple):
    size: int
    facts: int
    is_paced: bool


class _Cluster:
    def __init__(self, scenario, loop):
        self.scenario = scenario
        self.loop = loop
        self.random = random.Random(scenario.seed)
        self.queues = [deque() for _ in range(scenario.partitions)]
        self.arrivals = [asyncio.Event() for _ in self.queues]
        self.ends = [0] * scenario.partitions
        self.checkpoints = [0] * scenario.partitions
        self.cpu = asyncio.Lock()

        self.paced_cost = 0
        self.slowest_write = 0.0
        self.pending_writes = {}
        """The time at which each live write was sent, by its partition and end offset."""

    def choose_partition(self):
        return self.random.randrange(self.scenario.partitions)

    def send(self, partition, size, *, facts=1, is_paced=False):
        """Queue a command, and return its partition and end offset."""
        self.queues[partition].append(_Command(size, facts, is_paced))
        self.arrivals[partition].set()
        self.ends[partition] += 1
        return partition, self.ends[partition]

    async def wait_for(self, partition, end):
        while self.checkpoints[partition] < end and self.loop.now < _END + 1:  # noqa: ASYNC110 -- like a real client
            await asyncio.sleep(0.02)

    async def read_checkpoint(self, partition):
        await asyncio.sleep(0.001)
        return Checkpoint(0, Position(0, self.checkpoints[partition]))

    async def process(self, partition):
        while True:
            await self.arrivals[partition].wait()
            await asyncio.sleep(0.01)
            page = self._take_page(partition)

            seconds = sum(command.size + command.facts * estimate_cost(0) for command in page) / self.scenario.rate
            while seconds > 0:
                async with self.cpu:
                    await asyncio.sleep(min(seconds, 0.02))
                seconds -= 0.02
            await asyncio.sleep(0.02)

            for command in page:
                self.checkpoints[partition] += 1
                self.paced_cost += estimate_cost(command.size) if command.is_paced else 0
                if sent_at := self.pending_writes.pop((partition, self.checkpoints[partition]), None):
                    self.record_write(sent_at)

    def _take_page(self, partition):
        queue, page = self.queues[partition], []
        size = facts = 0
        while queue and size < 1 << 20 and facts < 1_000:
            page.append(queue.popleft())
            size += page[-1].size
            facts += page[-1].facts
        if not queue:
            self.arrivals[partition].clear()
        return page

    def record_write(self, sent_at):
        """Record a live write's wait. If the unpaced sender stops, only writes after its backlog has drained count."""
        until = self.scenario.unpaced_until
        if sent_at > (_START if math.isinf(until) else until + 10):
            self.slowest_write = max(self.slowest_write, self.loop.now - sent_at)


async def _write_live(cluster):
    while True:
        await asyncio.sleep(cluster.random.expovariate(cluster.scenario.live_per_second))
        cluster.pending_writes[cluster.send(cluster.choose_partition(), 100)] = cluster.loop.now


async def _send_unpaced(cluster, partition):
    """Keep a partition behind, by adapting the number of commands in flight to the scenario's lag."""
    scenario, loop = cluster.scenario, cluster.loop
    size, facts = (scenario.unpaced_size, 1) if scenario.unpaced_size else (10_000, 100)
    window = scenario.lag * scenario.rate / scenario.busy_partitions / (size + facts * estimate_cost(0))
    pending = deque()
    while loop.now < min(scenario.unpaced_until, _END):
        while len(pending) < window:
            pending.append((cluster.send(partition, size, facts=facts), loop.now))
        receipt, sent_at = pending.popleft()
        await cluster.wait_for(*receipt)
        window = max(2, window + (0.2 if loop.now - sent_at < scenario.lag else -0.2))


async def _route(cluster, delay):
    size = cluster.scenario.size
    pacer = Pacer(cluster.read_checkpoint, cluster.loop.time, lambda: 1 / cluster.scenario.routers)
    ends, loads = {}, []
    await asyncio.sleep(_START + delay)
    while True:
        if not loads:
            loads = [(cluster.choose_partition(), estimate_cost(size)) for _ in range(min(200, (1 << 20) // size + 1))]
            await asyncio.sleep(len(loads) * estimate_cost(size) / _SENDER_RATE)
        async with pacer.admit(loads, ends) as count:
            for partition, _ in loads[:count]:
                _, ends[partition] = cluster.send(partition, size, is_paced=True)
            await asyncio.sleep(0.01)
        del loads[:count]


def _publish(cluster):
    """Publish until the end, and return the fraction of the time for which the run reported slowing down.

    `await_outcomes` blocks, so the event loop runs whenever it waits.
    """
    loop, size = cluster.loop, cluster.scenario.size

    def send_lines():
        busy_seconds = 0.0
        while loop.now < _END:
            busy_seconds += estimate_cost(size) / _SENDER_RATE
            if busy_seconds > 0.01:
                loop.run_until_complete(asyncio.sleep(busy_seconds))
                busy_seconds = 0.0
            receipt = cluster.send(cluster.choose_partition(), size, is_paced=True)
            yield paced_publishing.SentLine(0, 0, receipt, size=size)

    def wait_for_outcomes(receipts, _timeout):
        for partition, end in dict(receipts).items():
            loop.run_until_complete(cluster.wait_for(partition, end))
        return receipts

    pace = paced_publishing.Pace()
    reports = [(loop.now, False)]
    with patch.object(paced_publishing, "time", SimpleNamespace(monotonic=loop.time)):
        for _ in paced_publishing.await_outcomes(SimpleNamespace(outcomes=wait_for_outcomes), send_lines(), 0, pace):
            reports.append((loop.now, pace.is_slowed_down))
            if loop.now >= _END:
                break
    return sum(end - start for (start, is_slowed), (end, _) in pairwise(reports) if is_slowed) / (loop.now - _START)


def simulate(scenario):
    loop = _Loop()
    cluster = _Cluster(scenario, loop)
    jobs = [_write_live(cluster), *map(cluster.process, range(scenario.partitions))]
    jobs += [_send_unpaced(cluster, number) for number in range(scenario.busy_partitions if scenario.lag else 0)]
    jobs += [_route(cluster, 0.7 * number) for number in range(scenario.routers)]
    tasks = [loop.create_task(job) for job in jobs]
    try:
        loop.run_until_complete(asyncio.sleep(_START))
        slowed_down = _publish(cluster) if scenario.publish else 0.0
        loop.run_until_complete(asyncio.sleep(_END - loop.now))
        for task in tasks:
            if task.done():
                task.result()

        for sent_at in cluster.pending_writes.values():
            cluster.record_write(sent_at)
        return Result(cluster.paced_cost / scenario.rate / (loop.now - _START), cluster.slowest_write, slowed_down)
    finally:
        for task in tasks:
            task.cancel()
        loop.run_until_complete(asyncio.wait(tasks))
        loop.close()

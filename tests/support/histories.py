"""Random histories on a partitioned log, decided by the real sequencers."""

from __future__ import annotations

import random
from itertools import count

from mnemolog.domain.codec import decode_fact
from mnemolog.domain.values.ids import partition_of
from mnemolog.domain.values.records import CONTROL_KEY
from mnemolog.domain.values.rules import Rules
from mnemolog.workers.sequencer.loop import SequencerLoop
from tests.support.doubles.log import MemoryLog
from tests.support.doubles.snapshot import MemorySnapshot
from tests.support.given import KEY, NOON
from tests.support.logs import read_facts
from tests.support.simulation.clients import Clients


class Told:
    """A log that grows on demand."""

    def __init__(self, seed: int, partitions: int = 4) -> None:
        """Start with an empty log, which has offset gaps after transactions."""
        self.dice = random.Random(seed)
        clock = count(NOON, 1_000)
        self.log = MemoryLog(lambda: next(clock), partitions=partitions, marker=lambda: self.dice.choice((0, 1, 3)))
        self.partitions = partitions
        self.clients = Clients(self.dice)
        self._nodes: list[SequencerLoop] = []

    async def more(self, rounds: int) -> Told:
        """Run more rounds of random commands, deciding each immediately."""
        if not self._nodes:
            for partition in range(self.partitions):
                node = SequencerLoop(self.log, lambda: MemorySnapshot(KEY), Rules(), partition, self.partitions)
                await node.start()
                self._nodes.append(node)
        for _ in range(rounds):
            for said in self.clients.speak():
                partition = partition_of(said.slot, self.partitions)
                before = await self.log.end(partition)
                await self.log.append(partition, [said.record])
                while await self._nodes[partition].step() is not None:
                    pass
                for record in await read_facts(self.log, partition, before):
                    if record.key != CONTROL_KEY and record.value is not None:
                        self.clients.learn(decode_fact(record))
        return self

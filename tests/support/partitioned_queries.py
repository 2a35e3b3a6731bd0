"""The same commands on several partitions, and the queries over them."""

from __future__ import annotations

from collections import defaultdict

from mnemolog.domain.aggregates.message import message_of
from mnemolog.domain.codec import Envelope, decode_fact, encode_command
from mnemolog.domain.routing import slot_of_command
from mnemolog.domain.values.ids import partition_of
from mnemolog.domain.values.rules import Rules
from mnemolog.domain.values.schema import Command
from mnemolog.domain.values.streams import kind_of, own_id
from mnemolog.projections.projector import Projector
from mnemolog.projections.queries import StoreQueries
from mnemolog.workers.sequencer.loop import SequencerLoop
from tests.support.doubles.log import MemoryLog
from tests.support.doubles.snapshot import MemorySnapshot
from tests.support.doubles.store import MemoryStore


class Deployment:
    """A log and its views on `partitions` partitions. Command times are the same in every deployment.

    With `ties`, some commands share a timestamp, which can happen only across partitions.
    """

    def __init__(self, partitions: int, *, ties: bool) -> None:
        self.n = partitions
        self.ties = ties
        self.now = 1_000_000
        self.said = 0
        self.log = MemoryLog(lambda: self.now, partitions=partitions)
        self.store = MemoryStore()
        self.queries = StoreQueries(self.store, partitions)
        self.ids: dict[str, list[str]] = defaultdict(list)
        self.workers: dict[int, tuple[SequencerLoop, Projector]] = {}

    async def say(self, command: Command, tenant: str = "acme") -> None:
        self.said += 1
        self.now += 0 if self.ties and self.said % 3 else 10
        slot = slot_of_command(tenant, f"c{self.said}", command) or 0
        where = partition_of(slot, self.n)
        secret = self.said.to_bytes(32, "big")
        record = encode_command(Envelope(f"c{self.said}", tenant, "client/x", slot, secret, command))
        await self.log.append(where, [record])
        if where not in self.workers:
            made = SequencerLoop(self.log.again(), lambda: MemorySnapshot(b"k" * 32), Rules(), where, self.n)
            await made.start()
            self.workers[where] = made, Projector(self.log, self.store, where)
        sequencing, projector = self.workers[where]
        done = await sequencing.step()
        assert done is not None
        for fact in map(decode_fact, done.facts):
            self.ids[kind_of(fact.stream)].append(own_id(fact.stream))
            self.ids[fact.subject.partition("/")[0]].append(message_of(fact.subject))
        while await projector.step():
            pass

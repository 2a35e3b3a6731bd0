"""An in-memory log with the real sequencers and projectors."""

from __future__ import annotations

import asyncio
import hashlib
from collections.abc import Callable, Sequence

from mnemolog.domain.codec import Envelope, decode_outcome, encode_command
from mnemolog.domain.routing import slot_of_command
from mnemolog.domain.values.ids import partition_of
from mnemolog.domain.values.outcomes import Accepted, Rejected
from mnemolog.domain.values.records import CommandRecord, FactRecord
from mnemolog.domain.values.rules import Rules
from mnemolog.domain.values.schema import Command
from mnemolog.projections.projector import Projector
from mnemolog.workers.sequencer.loop import SequencerLoop
from mnemolog.workers.sequencer.state import State
from tests.support.doubles.log import MemoryLog
from tests.support.doubles.snapshot import MemorySnapshot
from tests.support.doubles.store import MemoryStore
from tests.support.given import KEY, NOON, TICK
from tests.support.logs import read_facts


class Pipeline:
    """One log and one store, with a sequencer and projector per partition. It is deterministic."""

    def __init__(
        self,
        partitions: int = 1,
        *,
        marker: Callable[[], int] = lambda: 0,
        tick: int = TICK,
        log: type[MemoryLog] = MemoryLog,
    ) -> None:
        """The clock advances by `tick` µs per command."""
        self.partitions = partitions
        self.now = NOON
        self.actor = "client/sb"
        self.log = log(lambda: self.now, partitions=partitions, marker=marker)
        self.store = MemoryStore()
        self.snapshots = [MemorySnapshot(KEY) for _ in range(partitions)]
        self.sequencings = [self._sequencing(partition) for partition in range(partitions)]
        self.projectors = [Projector(self.log, self.store, partition) for partition in range(partitions)]
        self._tick = tick
        self._said = 0
        for sequencing in self.sequencings:
            asyncio.run(sequencing.start())

    def _sequencing(self, partition: int) -> SequencerLoop:
        return SequencerLoop(self.log, lambda: self.snapshots[partition], Rules(), partition, self.partitions)

    def say(self, *commands: Command, tenant: str = "acme") -> str:
        """Decide commands, and return the id created by the last, which must be accepted."""
        result = [self.decide(command, tenant) for command in commands][-1]
        assert isinstance(result, Accepted), result
        return result.facts[0].subject.rpartition("/")[2]

    def ask(self, command: Command, tenant: str = "acme") -> Rejected:
        """Decide a command that must be rejected."""
        result = self.decide(command, tenant)
        assert isinstance(result, Rejected), result
        return result

    def record(self, command: Command, tenant: str = "acme") -> CommandRecord:
        """Return the record for the next command."""
        self._said, self.now = self._said + 1, self.now + self._tick
        identifier = f"command-{self._said}"
        slot = slot_of_command(tenant, identifier, command) or 0
        secret = hashlib.sha256(identifier.encode()).digest()
        return encode_command(Envelope(identifier, tenant, self.actor, slot, secret, command))

    def decide(self, command: Command, tenant: str) -> Accepted | Rejected:
        record = self.record(command, tenant)
        partition = partition_of(int(record.key), self.partitions)
        asyncio.run(self.log.append(partition, [record]))
        transaction = asyncio.run(self.sequencings[partition].step())
        assert transaction is not None
        return decode_outcome(transaction.outcomes[-1]).result

    def project(self) -> None:
        for projector in self.projectors:
            while asyncio.run(projector.step()):
                pass

    def facts(self, partition: int = 0) -> Sequence[FactRecord]:
        return asyncio.run(read_facts(self.log, partition))

    def fresh_state(self) -> State:
        """Return an empty state."""
        return State(MemorySnapshot(KEY))

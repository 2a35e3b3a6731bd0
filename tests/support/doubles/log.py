"""A log in memory that behaves like topics of Kafka, for tests and simulations. It implements the whole port `Log`.

1. It has any number of partitions. `marker` returns how many extra offsets each transaction takes, as Kafka's
   transaction markers do, so that offsets have gaps.
2. A null record removes the value of a fact only when `compact` runs, like Kafka's cleaner.
3. `again` returns another process's view of the same topics. Taking a partition fences all others.
4. Times always rise, even if the clock is set back.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace

from mnemolog.domain.values.errors import Fenced
from mnemolog.domain.values.records import (
    CONTROL_KEY,
    CommandRecord,
    DeadLetter,
    FactRecord,
    OutcomeRecord,
    Transaction,
    page_of,
)


@dataclass(slots=True)
class _Partition:
    """The topics of one partition.

    `first_command` is the oldest retained offset, and the `following_…` fields are the next offsets to assign.
    """

    commands: list[CommandRecord] = field(default_factory=list)
    facts: list[FactRecord] = field(default_factory=list)
    outcomes: dict[str, OutcomeRecord] = field(default_factory=dict)
    dead_letters: dict[str, DeadLetter] = field(default_factory=dict)
    first_command: int = 0
    following_command: int = 0
    following_fact: int = 0
    last_time: int = 0
    generation: int = 0


class MemoryLog:
    """An in-memory log whose topics are shared with every handle returned by `again`."""

    def __init__(self, clock: Callable[[], int], *, partitions: int = 1, marker: Callable[[], int] = lambda: 0) -> None:
        """Start empty. `clock` returns µs since 1970."""
        self._clock = clock
        self._marker = marker
        self._partitions = [_Partition() for _ in range(partitions)]
        self._taken: dict[int, int] = {}

    def again(self) -> MemoryLog:
        """Return another handle on the same topics, to simulate a second process."""
        other = MemoryLog(self._clock, marker=self._marker)
        other._partitions = self._partitions
        return other

    async def append(self, partition: int, commands: Sequence[CommandRecord]) -> Sequence[int]:
        """Append commands and return their offsets, in order."""
        here = self._partitions[partition]
        offsets = []
        for command in commands:
            here.last_time = max(self._clock(), here.last_time + 1)
            here.commands.append(replace(command, offset=here.following_command, time=here.last_time))
            offsets.append(here.following_command)
            here.following_command += 1
        here.following_command += self._marker() if commands else 0
        return offsets

    async def commands(self, partition: int, start: int, limit: int) -> Sequence[CommandRecord]:
        """Return up to `limit` commands, starting at offset `start`."""
        commands = self._partitions[partition].commands
        first = bisect_left(commands, start, key=lambda record: record.offset)
        return page_of(commands[first : first + limit], limit)

    async def bounds(self, partition: int) -> tuple[int, int]:
        """Return the offset of the first command still kept, and the offset that the next command will get."""
        here = self._partitions[partition]
        return here.first_command, here.following_command

    async def facts(self, partition: int, start: int, limit: int) -> Sequence[FactRecord]:
        """Return up to `limit` records, starting at offset `start`."""
        facts = self._partitions[partition].facts
        first = bisect_left(facts, start, key=lambda record: record.offset)
        return page_of(facts[first : first + limit], limit)

    async def peek_end(self, partition: int) -> int:
        return await self.end(partition)

    async def end(self, partition: int) -> int:
        """Return the offset after the last fact record."""
        return self._partitions[partition].following_fact

    async def outcome(self, partition: int, command: str) -> OutcomeRecord | None:
        """Return the newest outcome of a command, or None."""
        return self._partitions[partition].outcomes.get(command)

    def list_strays(self, _partition: int) -> Sequence[int]:
        """Return no offsets, because only sequencers write facts here."""
        return ()

    async def find_dead_letters(self, partition: int) -> set[str]:
        """Return the keys of a partition's dead letters."""
        return set(self._partitions[partition].dead_letters)

    async def take(self, partition: int) -> None:
        """Take ownership of a partition, fencing the previous sequencer."""
        here = self._partitions[partition]
        here.generation += 1
        self._taken[partition] = here.generation

    async def commit(self, partition: int, transaction: Transaction) -> int:
        """Atomically append a batch's results, and return the next fact offset.

        Raises Fenced if another process has taken the partition.
        """
        here = self._partitions[partition]
        if self._taken.get(partition) != here.generation:
            message = "another process is the sequencer of this partition now"
            raise Fenced(message)
        records = [*transaction.facts, *(FactRecord(key, {}, None) for key in transaction.tombstones)]
        if transaction.control:
            records.append(FactRecord(CONTROL_KEY, transaction.control_headers, b"{}"))
        facts = [replace(record, offset=here.following_fact + n, meant=None) for n, record in enumerate(records)]
        outcomes = {outcome.key: replace(outcome, meant=None) for outcome in transaction.outcomes}
        dead_letters = {letter.key: letter for letter in transaction.dead_letters}
        forgotten = _forgotten(here.commands, transaction) if transaction.forget else here.commands
        following = here.following_fact + len(facts) + self._marker()
        here.facts.extend(facts)
        here.following_fact = following
        here.outcomes |= outcomes
        here.dead_letters |= dead_letters
        here.commands = forgotten
        return following

    # ---- what Kafka or its operator does -----------------------------------------------------------------------------

    def compact(self, partition: int, *, below: int | None = None, nulls: bool = False) -> None:
        """Keep only the newest record of each key below an offset; with `nulls`, remove null records, too."""
        here = self._partitions[partition]
        dirty = here.following_fact if below is None else below
        newest = {record.key: record.offset for record in here.facts if record.offset < dirty}
        here.facts = [
            record
            for record in here.facts
            if record.offset >= dirty or (newest[record.key] == record.offset and not (nulls and record.value is None))
        ]

    def lose(self, partition: int, start: int) -> None:
        """Remove the facts from an offset onwards, simulating a power loss on a broker that had not flushed them."""
        here = self._partitions[partition]
        here.facts = [record for record in here.facts if record.offset < start]
        here.following_fact = min(here.following_fact, start)

    def expire(self, partition: int, below: int) -> None:
        """Remove all commands below an offset, even undecided ones, as time-based retention does."""
        here = self._partitions[partition]
        here.first_command = max(here.first_command, below)
        here.commands = [record for record in here.commands if record.offset >= below]


def _forgotten(commands: Sequence[CommandRecord], transaction: Transaction) -> list[CommandRecord]:
    """Clear the values of forgotten commands, except for undecided commands, which still need them."""
    forget, decided = set(transaction.forget), transaction.position.offset
    return [
        replace(record, value=None) if record.offset < decided and record.headers.get("ce_id") in forget else record
        for record in commands
    ]

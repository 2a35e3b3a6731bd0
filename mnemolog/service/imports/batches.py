"""Group the writes of an import into commands.

A command has one target, such as an agent's data about the user, and each command is a round trip. So writes are
grouped by target, even if the export alternates between agents. Two ordering rules apply:

1. The writes of one target stay in order.
2. A record is stored before any answer that was given that record. Otherwise, an interrupted import would leave the
   answer pointing to an id that a second attempt does not reuse.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field

from mnemolog.domain.aggregates.importing import Said
from mnemolog.domain.aggregates.memory import Owner
from mnemolog.domain.aggregates.session_commands import InSpace
from mnemolog.domain.copies.export_parts import measure
from mnemolog.domain.values.rules import BATCH_LIMIT, COMMAND_LIMIT
from mnemolog.service.imports.models import Write

_BATCH_BYTES = COMMAND_LIMIT // 4


@dataclass(slots=True)
class _Batch:
    writes: list[Write] = field(default_factory=list)
    ids: set[str] = field(default_factory=set)
    steps: int = 0
    size: int = 0

    def has_room(self, write: Write, size: int) -> bool:
        """Return whether a write of this size fits. A write that expects a version must begin a command."""
        if any(getattr(step, "expected", None) for step in write.steps):
            return False
        return self.steps + len(write.steps) <= BATCH_LIMIT and self.size + size <= _BATCH_BYTES

    def add(self, write: Write, size: int) -> None:
        self.writes.append(write)
        self.ids.update(step.id for step in write.steps)
        self.steps += len(write.steps)
        self.size += size


def split_batches(writes: Sequence[Write]) -> Iterator[list[Write]]:
    """Yield batches that each have one target and fit into a command, in the order in which they must be sent."""
    batches: dict[Owner | InSpace, _Batch] = {}
    for write in writes:
        target = write.target
        if given_ids := _list_given_ids(write):
            for other in [key for key, batch in batches.items() if key != target and batch.ids & given_ids]:
                yield batches.pop(other).writes

        size = sum(map(measure, write.steps))
        if target in batches and not batches[target].has_room(write, size):
            yield batches.pop(target).writes
        batches.setdefault(target, _Batch()).add(write, size)

    yield from (batch.writes for batch in batches.values())


def _list_given_ids(write: Write) -> set[str]:
    return {given.id for step in write.steps if isinstance(step.fact, Said) for given in step.fact.given or ()}

"""Fault injection for simulations: failing logs and stores, and a record of what really happened."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

from mnemolog.domain.ports.storage import Applied, Checkpoint, Log
from mnemolog.domain.values.records import CommandRecord, FactRecord, Transaction
from mnemolog.domain.values.view_ops import Op


class Crash(Exception):
    """Simulates a process that dies and loses its state."""


@dataclass
class History:
    """Everything that one partition's topics ever contained, including compacted and expired records."""

    commands: list[CommandRecord] = field(default_factory=list)
    records: list[FactRecord] = field(default_factory=list)
    outcomes: list[tuple[CommandRecord, bytes]] = field(default_factory=list)
    decided: int = 0

    def decide(self, transaction: Transaction) -> None:
        """Match each outcome to its command, in order."""
        mine = [c for c in self.commands if self.decided <= c.offset < transaction.position.offset]
        named = [c for c in mine if c.headers.get("ce_id")]
        asked, answered = [c.headers["ce_id"] for c in named], [o.key for o in transaction.outcomes]
        assert asked == answered, f"the commands {asked} were answered as {answered}"
        self.outcomes += [(c, o.value) for c, o in zip(named, transaction.outcomes, strict=True)]
        self.decided = transaction.position.offset


class WatchedLog:
    """A log handle that records activity, and whose commits can fail before or after taking effect."""

    def __init__(self, log: Any, histories: Sequence[History], fault: Callable[[], str]) -> None:
        """`fault` returns the next commit's fault: `lost`, `unacknowledged` or an empty string."""
        self._log = log
        self._histories = histories
        self._fault = fault

    def __getattr__(self, name: str) -> Any:
        return getattr(self._log, name)

    async def append(self, partition: int, commands: Sequence[CommandRecord]) -> Sequence[int]:
        """Append records, and store them in the history with the timestamps that the log assigned."""
        offsets = await self._log.append(partition, commands)
        if offsets:
            self._histories[partition].commands += await self._log.commands(partition, offsets[0], len(offsets))
        return list(offsets)

    async def commit(self, partition: int, transaction: Transaction) -> int:
        """Commit, or inject a fault. Fencing is left to the log."""
        fault = self._fault()
        if fault == "lost":
            raise Crash(fault)
        before = await self._log.end(partition)
        end = await self._log.commit(partition, transaction)
        history = self._histories[partition]
        # Use the transaction's own records, because the embedded log has already removed the ones that it erases.
        records = [*transaction.facts, *(FactRecord(key, {}, None) for key in transaction.tombstones)]
        history.records += [replace(record, offset=before + n) for n, record in enumerate(records)]
        history.decide(transaction)
        if fault:
            raise Crash(fault)
        return int(end)


class Frozen:
    """A fixed list of facts, with only the log's methods for reading facts."""

    def __init__(self, records: Sequence[FactRecord]) -> None:
        self._records = records

    async def facts(self, partition: int, start: int, limit: int) -> Sequence[FactRecord]:
        """Return up to `limit` records, starting at offset `start`."""
        del partition
        return [record for record in self._records if record.offset >= start][:limit]

    async def end(self, partition: int) -> int:
        """Return the offset after the last record."""
        del partition
        return self._records[-1].offset + 1 if self._records else 0


def frozen(records: Sequence[FactRecord]) -> Log:
    """Return a read-only log of these records."""
    log: Any = Frozen(records)
    return log  # type: ignore[no-any-return]


class FlakyStore:
    """A store whose batches can fail before or after being applied."""

    def __init__(self, store: Any, fault: Callable[[], str]) -> None:
        self._store = store
        self._fault = fault

    def __getattr__(self, name: str) -> Any:
        return getattr(self._store, name)

    async def apply(self, partition: int, follows: int, ops: Sequence[Op], checkpoint: Checkpoint) -> Applied:
        """Apply or fail."""
        fault = self._fault()
        if fault == "lost":
            raise Crash(fault)
        applied: Applied = await self._store.apply(partition, follows, ops, checkpoint)
        if fault:
            raise Crash(fault)
        return applied

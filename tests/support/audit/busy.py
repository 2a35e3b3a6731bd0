"""A data folder that is written to during an audit."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import count
from pathlib import Path

from mnemolog.domain.codec import Envelope, encode_command
from mnemolog.domain.routing import slot_of_command
from mnemolog.domain.values.records import CommandRecord, FactRecord
from mnemolog.domain.values.rules import Rules
from mnemolog.domain.values.schema import Command
from mnemolog.projections.projector import Projector
from mnemolog.projections.stores.sqlite import SqliteStore
from mnemolog.workers.log.sqlite.log import SqliteLog, connect
from mnemolog.workers.sequencer.loop import SequencerLoop
from tests.support.doubles.snapshot import MemorySnapshot
from tests.support.given import KEY, NOON


class Folder:
    """A data folder's log and views, with a sequencer and projector that write to them."""

    def __init__(self, path: Path) -> None:
        clock = count(NOON, 1_000)
        self.path = path
        self.log = SqliteLog(path, lambda: next(clock))
        self.store = SqliteStore(lambda: connect(path, durable=False))
        self.sequencing = SequencerLoop(self.log, lambda: MemorySnapshot(KEY), Rules())
        self.projector = Projector(self.log, self.store)
        self.said = 0

    async def say(self, *commands: Command) -> list[str]:
        """Decide and project commands, and return the subjects of their facts."""
        for command in commands:
            self.said += 1
            name = f"command-{self.said}"
            slot = slot_of_command("acme", name, command) or 0
            envelope = Envelope(name, "acme", "client/sb", slot, self.said.to_bytes(32, "big"), command)
            await self.log.append(0, [encode_command(envelope)])
        subjects: list[str] = []
        while (transaction := await self.sequencing.step()) is not None:
            subjects += [fact.headers["ce_subject"] for fact in transaction.facts]
        while await self.projector.step():
            pass
        return subjects


class Busy:
    """A log that changes between an audit's reads."""

    def __init__(self, folder: Folder, happens: Sequence[Sequence[Command]]) -> None:
        self._folder = folder
        self._happens = list(happens)
        self.log = SqliteLog(folder.path, lambda: 0)

    async def _meanwhile(self) -> None:
        if self._happens:
            await self._folder.say(*self._happens.pop(0))

    async def facts(self, partition: int, start: int, limit: int) -> Sequence[FactRecord]:
        return await self.log.facts(partition, start, limit)

    async def commands(self, partition: int, start: int, limit: int) -> Sequence[CommandRecord]:
        """Run the next concurrent change, then return commands."""
        await self._meanwhile()
        return await self.log.commands(partition, start, limit)

    async def bounds(self, partition: int) -> tuple[int, int]:
        """Run the next concurrent change, then return the bounds."""
        await self._meanwhile()
        return await self.log.bounds(partition)

    async def end(self, partition: int) -> int:
        return await self.log.end(partition)

"""Erasure makes progress even in a partition that is never idle (guarantee 7)."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from functools import partial
from unittest.mock import patch

import pytest

from mnemolog.cluster import sequencing as role
from mnemolog.domain.codec import Envelope, encode_command
from mnemolog.domain.erasure import ranges
from mnemolog.domain.routing import slot_of_command
from mnemolog.domain.values.records import CommandRecord
from mnemolog.domain.values.rules import Rules
from mnemolog.domain.values.schema import Command
from mnemolog.domain.values.streams import own_id
from mnemolog.monitoring.partitions import PartitionHealth
from mnemolog.workers.sequencer.loop import SequencerLoop
from tests.support import sample_commands
from tests.support.doubles.log import MemoryLog
from tests.support.doubles.snapshot import MemorySnapshot
from tests.support.given import KEY, NOON
from tests.support.logs import read_facts
from tests.support.waiting import until_async

pytestmark = pytest.mark.unit


class Busy(MemoryLog):
    """A log that gets a new command with every read."""

    said = 0

    def record(self, command: Command) -> CommandRecord:
        self.said += 1
        name = f"c{self.said}"
        slot = slot_of_command("acme", name, command) or 0
        return encode_command(Envelope(name, "acme", "client/x", slot, self.said.to_bytes(32, "big"), command))

    async def commands(self, partition: int, start: int, limit: int) -> list[CommandRecord]:
        """Append another command, and return the current ones."""
        await asyncio.sleep(0.001)
        await self.append(0, [self.record(sample_commands.add_memory("more"))])
        return list(await super().commands(partition, start, limit))


def test_guarantee_7_an_erasure_finishes_although_commands_keep_arriving() -> None:
    """A memory too large for one command is erased in ranges, up to its closing `Erased`."""

    async def settled() -> None:
        """Return immediately, because there is no consumer group."""

    async def story() -> None:
        log, snapshot = Busy(lambda: NOON, partitions=1), MemorySnapshot(KEY)
        first = SequencerLoop(log, lambda: snapshot, Rules())
        await first.start()
        await log.append(0, [log.record(sample_commands.add_memory("text"))])
        done = await first.step()
        assert done is not None
        memory = own_id(done.facts[0].headers["stream"])
        changes = [sample_commands.update_memory(memory, content=f"text {n}") for n in range(6)]
        await log.append(0, [log.record(one) for one in (*changes, sample_commands.delete_memory(memory))])

        async def closed() -> bool:
            facts = [f for f in await read_facts(log, 0) if f.headers.get("stream", "").endswith(memory)]
            return facts[-1].headers["ce_type"] == "memory.erased.v1" and b'"ended":true' in (facts[-1].value or b"")

        working = asyncio.create_task(
            role.sequence(log, lambda: SequencerLoop(log, lambda: snapshot, Rules()), PartitionHealth(0), settled)
        )
        try:
            await until_async(closed, 0.01)
        finally:
            working.cancel()
            with suppress(asyncio.CancelledError):
                await working

    with patch.object(ranges, "ERASE_LIMIT", 3), patch.object(role, "_ERASE_SECONDS", 0.005):
        asyncio.run(story())


def test_the_eraser_sleeps_while_nothing_is_being_erased() -> None:
    async def story() -> None:
        log, snapshot = Busy(lambda: NOON, partitions=1), MemorySnapshot(KEY)
        create = partial(SequencerLoop, log, lambda: snapshot, Rules())
        working = asyncio.create_task(role.sequence(log, create, PartitionHealth(0), partial(asyncio.sleep, 0)))
        await until_async(lambda: log.said > 10, 0.01)
        working.cancel()

    with patch.object(role, "proposals", return_value=[]) as proposals, patch.object(role, "_ERASE_SECONDS", 0):
        asyncio.run(story())
    assert proposals.call_count == 1, "only at the start"

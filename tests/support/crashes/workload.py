"""A short, fixed list of commands, and their expected results when the sequencer is not interrupted."""

import asyncio
from dataclasses import dataclass
from functools import cache

from mnemolog.domain.values.records import CONTROL_KEY, CommandRecord
from tests.support import sample_commands
from tests.support.logs import read_facts
from tests.support.pipeline import Pipeline
from tests.support.simulation import invariants

SECRET = "zebrafinch"
"""A word that occurs only in the workload's erased data and rejected commands."""


@dataclass(frozen=True)
class Workload:
    """Batches of commands, and the facts and outcomes after all of them."""

    batches: list[list[CommandRecord]]
    facts: dict[str, bytes | None]
    outcomes: dict[str, bytes]

    def make_clock(self):
        return _Clock(self.batches[0][0].time)

    async def send(self, log, clock, batch):
        """Append the batch's commands that are missing from the log, with their original timestamps."""
        for record in batch:
            if record.offset >= (await log.bounds(0))[1]:
                clock.now = record.time
                await log.append(0, [record])

    async def check(self, log):
        """Assert that the results match those of the uninterrupted run."""
        records = await read_facts(log)
        invariants.sound(records, whole=False)
        assert _compact(records) == self.facts
        assert {command: (await log.outcome(0, command)).value for command in self.outcomes} == self.outcomes


@dataclass
class _Clock:
    now: int

    def __call__(self):
        return self.now


@cache
def make_workload():
    """Return commands that cover multiple facts, a conflict, erasures, a retry, and batches that end without a fact."""
    pipeline = Pipeline()
    commands = []

    def run(command):
        record = command if isinstance(command, CommandRecord) else pipeline.record(command)
        (offset,) = asyncio.run(pipeline.log.append(0, [record]))
        commands.extend(asyncio.run(pipeline.log.commands(0, offset, 1)))
        transaction = asyncio.run(pipeline.sequencings[0].step())
        return transaction.facts[0].headers["ce_subject"].rpartition("/")[2] if transaction.facts else None

    message = run(sample_commands.add_messages(SECRET, "hello", "again"))
    memory = run(sample_commands.add_memory(SECRET))
    run(sample_commands.put_memory("drink", "tea"))

    run(sample_commands.add_event(count=2))
    run(sample_commands.put_memory("drink", "coffee", expected=1))
    run(sample_commands.put_memory("drink", SECRET, expected=1))

    run(sample_commands.delete_memory(memory))
    run(sample_commands.delete_message(message))
    run(CommandRecord("0", {"ce_id": "unreadable"}, b"{" + SECRET.encode()))

    run(sample_commands.add_messages("later", "still later"))
    run(sample_commands.add_event())
    run(commands[2])

    ids = [record.headers["ce_id"] for record in commands]
    outcomes = {command: asyncio.run(pipeline.log.outcome(0, command)).value for command in ids}
    return Workload([commands[at : at + 3] for at in range(0, len(commands), 3)], _compact(pipeline.facts()), outcomes)


def _compact(records):
    return {record.key: record.value for record in records if record.key != CONTROL_KEY}

"""A standby takes over with the owner's state, even after compaction, erasures or lost facts."""

import asyncio
import itertools
import random
from contextlib import closing

import pytest

from mnemolog.domain.codec import Envelope, encode_command
from mnemolog.domain.routing import slot_of_command
from mnemolog.domain.values import records
from mnemolog.domain.values.rules import Rules
from mnemolog.workers.retention.eraser import proposals
from mnemolog.workers.sequencer import standby as standby_module
from mnemolog.workers.sequencer.loop import SequencerLoop
from mnemolog.workers.sequencer.snapshot_file import open_snapshot
from mnemolog.workers.sequencer.snapshot_sqlite import SqliteSnapshot
from mnemolog.workers.sequencer.standby import Standby
from tests.support import sample_commands
from tests.support.doubles.log import MemoryLog
from tests.support.given import NOON

pytestmark = pytest.mark.unit


class Group:
    """An owner and a standby on one log, each with a snapshot in SQLite."""

    def __init__(self, databases):
        times = itertools.count(NOON)
        self.log = MemoryLog(lambda: next(times), marker=lambda: 1)
        self._databases = databases
        self._numbers = itertools.count()
        self.owner = SequencerLoop(self.log, lambda: self.open(0), Rules())
        self.standby = Standby(self.log.again(), lambda: self.open(1), 0)

    def open(self, number):
        return SqliteSnapshot(self._databases[number], Rules())

    async def decide(self, *commands):
        for command in commands:
            name = f"c{next(self._numbers)}"
            slot = slot_of_command("acme", name, command)
            await self.log.append(0, [encode_command(Envelope(name, "acme", "client/x", slot, b"s" * 32, command))])
        while await self.owner.step():
            if steps := proposals(self.owner.state, bytes, encode_command):
                await self.log.append(0, steps)

    async def take_over(self):
        """Make the standby the owner, compare the two snapshots, and return how many records it had to replay."""
        self.owner.save()
        successor = SequencerLoop(self.log.again(), lambda: self.open(1), Rules())
        replayed_count = await successor.start(self.standby.hand_over)
        successor.save()
        assert successor.state.position == self.owner.state.position
        assert describe(self._databases[1]) == describe(self._databases[0])
        return replayed_count


def describe(database):
    """Return a snapshot's contents, except for values that depend on its key or on the order of saves."""
    queries = (
        "SELECT * FROM state_slots",
        "SELECT name FROM state_streams",
        "SELECT value FROM state_keys",
        "SELECT message FROM state_groups",
        "SELECT * FROM state_window",
        "SELECT version, subject, ordinal, link, command FROM state_written",
        "SELECT ordinal, subject FROM state_owned",
        "SELECT * FROM state_erasing",
    )
    return [sorted(database.execute(query)) for query in queries]


@pytest.fixture
def group(tmp_path):
    with closing(open_snapshot(tmp_path / "0.db")) as owner, closing(open_snapshot(tmp_path / "1.db")) as standby:
        yield Group([owner, standby])


def add_memories(count):
    return [sample_commands.add_memory(f"text {number}") for number in range(count)]


def test_a_takeover_replays_only_the_facts_that_the_standby_has_not_seen(group, monkeypatch):
    monkeypatch.setattr(standby_module, "_PAGE_FACTS", 2)

    async def story():
        await group.owner.start()
        await group.decide(*add_memories(30))
        assert not await group.standby.catch_up(), "a round has an end"
        assert await group.standby.catch_up()
        await group.decide(*add_memories(3))
        assert await group.take_over() == 3

    asyncio.run(story())


def test_a_standby_follows_records_that_are_larger_than_a_page(group, monkeypatch):
    monkeypatch.setattr(records, "READ_BYTES", 1)

    async def story():
        await group.owner.start()
        await group.decide(*add_memories(3))
        assert await group.standby.catch_up()
        assert await group.take_over() == 0

    asyncio.run(story())


@pytest.mark.parametrize("regrown_count", [0, 1, 9])
@pytest.mark.parametrize("looks_again", [False, True])
def test_guarantee_1_a_standby_drops_lost_facts_even_if_the_log_has_regrown(group, regrown_count, looks_again):
    async def story():
        await group.owner.start()
        await group.decide(*add_memories(2))
        kept_end = await group.log.end(0)
        for command in add_memories(3):
            await group.decide(command)
        await group.standby.catch_up()
        group.standby.save()
        group.log.lose(0, kept_end)
        await group.owner.start()
        if regrown_count:  # Decide the lost commands again in one batch, at different offsets.
            await group.decide(*add_memories(regrown_count))
        if looks_again:
            await group.standby.catch_up()
        await group.take_over()

    asyncio.run(story())


@pytest.mark.parametrize("seed", range(8))
def test_guarantee_7_a_lagging_standby_still_applies_the_owners_erasures(group, seed):
    rng = random.Random(seed)

    async def story():
        await group.owner.start()
        for number in range(40):
            user = rng.choice(["ann", "bob"])
            commands = [
                sample_commands.put_memory(f"key {number % 3}", invoker=user),
                sample_commands.add_message(invoker=user),
                sample_commands.delete_conversation(invoker=user),
                sample_commands.erase_owner(invoker=user),
            ]
            await group.decide(*rng.choices(commands, [3, 3, 1, 1]))
            if rng.random() < 0.3:
                group.log.compact(0, nulls=True)
            if rng.random() < 0.3:
                await group.standby.catch_up()
        await group.decide(*(sample_commands.erase_owner(invoker=user) for user in ("ann", "bob")))
        await group.take_over()

    asyncio.run(story())

"""A snapshot of 0.5.0 is migrated in place. For one of 0.6.0, see `tests/unit/folder/test_released_decisions.py`."""

import asyncio
import itertools
import sqlite3
from contextlib import closing

import pytest

from mnemolog.domain.aggregates.message import entry, hash_undo
from mnemolog.domain.aggregates.undo import SetWithdrawn, Undo, UndoTarget
from mnemolog.domain.codec import Envelope, decode_outcome, encode_command
from mnemolog.domain.routing import slot_of_command
from mnemolog.domain.values.rules import Rules
from mnemolog.workers.sequencer.loop import SequencerLoop
from mnemolog.workers.sequencer.snapshot_sqlite import SqliteSnapshot, is_outdated
from mnemolog.workers.sequencer.state import INCOMPLETE, empty_delta
from tests.support.doubles.log import MemoryLog
from tests.support.given import NOON
from tests.support.sample_commands import add_message, delete_message

pytestmark = pytest.mark.unit
RELEASED_PROVENANCE = bytes.fromhex("8a23a1d01203bf7b2b7e0e6dc5f061943069127e7b4f0f2af5653217b1a77232") + b"10000"


class Partition:
    def __init__(self, database):
        times = itertools.count(NOON)
        self.log = MemoryLog(lambda: next(times))
        self.database = database
        self.loop = SequencerLoop(self.log, lambda: SqliteSnapshot(database, Rules()), Rules())
        self._numbers = itertools.count()

    async def decide(self, command):
        number = next(self._numbers)
        slot = slot_of_command("acme", "", command)
        envelope = Envelope(f"c{number}", "acme", "client/x", slot, number.to_bytes(32), command)
        await self.log.append(0, [encode_command(envelope)])
        (outcome,) = (await self.loop.step()).outcomes
        return decode_outcome(outcome).result.facts[0].subject.removeprefix("message/")

    async def withdraw(self, message, undo, *, withdrawn=True):
        target = UndoTarget(agent="bot", invoker="ann", undo=undo)
        await self.decide(Undo(target=target, parts=(SetWithdrawn(message=message, withdrawn=withdrawn),)))

    def save_as_released(self):
        self.loop.save()
        self.database.execute("DROP INDEX state_window_command")
        self.database.execute("CREATE UNIQUE INDEX state_window_command ON state_window (slot, command)")
        self.database.execute("DELETE FROM state_keys WHERE value LIKE 'undo %'")
        self.database.execute("UPDATE state_meta SET value = ? WHERE name = 'fingerprint'", [RELEASED_PROVENANCE])


@pytest.fixture
def partition():
    with closing(sqlite3.connect(":memory:", isolation_level=None)) as database:
        yield Partition(database)


@pytest.mark.parametrize("is_interrupted", [False, True])
def test_a_migration_adds_the_last_undo_of_each_withdrawn_message(partition, monkeypatch, is_interrupted):
    """It replays only the facts after the snapshot, and survives an interruption."""

    async def story():
        await partition.loop.start()
        ids = [await partition.decide(add_message()) for _ in range(5)]
        twice, reinstated, erased, erased_later, withdrawn_later = ids
        for message in (twice, reinstated, erased, erased_later):
            await partition.withdraw(message, "undo 1")
        for message in (twice, reinstated):
            await partition.withdraw(message, "undo 2", withdrawn=False)
        await partition.withdraw(twice, "undo 3")
        await partition.decide(delete_message(erased))

        partition.save_as_released()
        await partition.withdraw(withdrawn_later, "undo 4")
        await partition.decide(delete_message(erased_later))
        assert not is_outdated(partition.database, Rules())

        if is_interrupted:
            with monkeypatch.context() as patch:
                patch.setattr("mnemolog.workers.sequencer.replay.decode_fact", lambda *_, **__: 1 / 0)
                with pytest.raises(ZeroDivisionError):
                    await partition.loop.start()

        assert await partition.loop.start() == 4  # Two facts, and the two tombstones of the erasure.
        state = partition.loop.state
        assert [state.key(hash_undo(state, entry(message))) for message in ids] == ["undo 3", *[None] * 3, "undo 4"]
        assert SqliteSnapshot(partition.database, Rules()).key(INCOMPLETE) is None

    asyncio.run(story())


def test_a_snapshot_without_withdrawn_messages_needs_no_facts(partition):
    async def story():
        await partition.loop.start()
        await partition.decide(add_message())
        partition.save_as_released()
        assert SqliteSnapshot(partition.database, Rules()).key(INCOMPLETE) is None
        assert await partition.loop.start() == 0

    asyncio.run(story())


def test_a_migrated_window_keeps_its_commands_and_takes_their_ids_again(partition):
    async def story():
        await partition.loop.start()
        await partition.decide(add_message())
        partition.save_as_released()

    asyncio.run(story())
    snapshot = SqliteSnapshot(partition.database, Rules())
    key = slot_of_command("acme", "", add_message()), "c0"
    (first,) = snapshot.acceptances([key])[key]

    delta = empty_delta()
    delta.acceptances[key] = first._replace(ordinal=1), first
    snapshot.save(delta, *snapshot.start()[1:])
    assert snapshot.acceptances([key]) == delta.acceptances

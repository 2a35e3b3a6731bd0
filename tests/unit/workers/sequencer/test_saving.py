"""A snapshot in its own file is saved rarely, but soon after an erasure, and before memory fills up."""

from __future__ import annotations

import asyncio
import itertools
import sqlite3
from contextlib import closing
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from mnemolog.domain.codec import Envelope, decode_fact, encode_command
from mnemolog.domain.routing import slot_of_command
from mnemolog.domain.values.errors import Unavailable
from mnemolog.domain.values.rules import Rules
from mnemolog.workers.log.sqlite.log import connect
from mnemolog.workers.sequencer import loop, replay, snapshot_sqlite, state
from mnemolog.workers.sequencer import standby as standby_module
from mnemolog.workers.sequencer.loop import SequencerLoop
from mnemolog.workers.sequencer.snapshot_sqlite import SqliteSnapshot
from mnemolog.workers.sequencer.standby import Standby
from tests.support import sample_commands
from tests.support.doubles.log import MemoryLog
from tests.support.doubles.snapshot import MemorySnapshot
from tests.support.given import NOON

pytestmark = pytest.mark.unit


class Partition:
    """A partition with a snapshot file and a fake clock."""

    def __init__(self, folder, database):
        self.folder, self.database = folder, database
        self.log = MemoryLog(lambda: NOON)
        self.seconds = 0.0
        self._numbers = itertools.count()

    def open_snapshot(self):
        return SqliteSnapshot(self.database, Rules())

    def create_loop(self, partitions=1):
        return SequencerLoop(self.log, self.open_snapshot, Rules(), 0, partitions)

    def create_standby(self, partitions=1):
        return Standby(self.log, self.open_snapshot, 0, partitions)

    async def decide(self, sequencing, *commands):
        for command in commands:
            number = next(self._numbers)
            slot = slot_of_command("acme", f"c{number}", command)
            envelope = Envelope(f"c{number}", "acme", "client/x", slot, number.to_bytes(32, "big"), command)
            await self.log.append(0, [encode_command(envelope)])
        return await sequencing.step()

    @property
    def saved_offset(self):
        return self.open_snapshot().start()[1]

    def has_bytes(self, needle):
        return any(needle in file.read_bytes() for file in self.folder.iterdir())


@pytest.fixture
def partition(tmp_path, monkeypatch):
    with closing(connect(tmp_path / "0.db", durable=False, alone=True)) as database:
        partition = Partition(tmp_path, database)
        for module in (loop, standby_module, state):
            monkeypatch.setattr(module, "time", SimpleNamespace(monotonic=lambda: partition.seconds))
        yield partition


def messages(count):
    return [sample_commands.add_message(f"message {number}") for number in range(count)]


def test_additions_are_saved_after_half_a_minute_even_if_no_command_follows(partition):
    async def story():
        sequencing = partition.create_loop()
        await sequencing.start()
        await partition.decide(sequencing, *messages(200))
        partition.seconds = 29
        await sequencing.step()
        assert partition.saved_offset == 0
        partition.seconds = 31
        await sequencing.step()
        assert partition.saved_offset == 200

    asyncio.run(story())


@pytest.mark.parametrize(("partitions", "saved_offset"), [(1, 0), (2, 150)])
def test_all_partitions_share_the_limit_of_unsaved_changes(partition, monkeypatch, partitions, saved_offset):
    """One process may own all partitions, so they share the limit. 150 facts fit into 250, but not into half of it."""
    monkeypatch.setattr(loop, "_UNSAVED_LIMIT", 250)

    async def story():
        owner = SequencerLoop(partition.log, lambda: MemorySnapshot(bytes(32)), Rules())
        await owner.start()
        await partition.decide(owner, *messages(150))
        await partition.create_standby(partitions).catch_up()
        assert partition.saved_offset == saved_offset

    asyncio.run(story())


def test_the_replay_after_a_crash_is_bounded_by_the_unsaved_limit(partition, monkeypatch):
    """Every third batch of 50 exceeds the limit and is saved, so only the seventh is replayed."""
    monkeypatch.setattr(loop, "_UNSAVED_LIMIT", 120)

    async def story():
        sequencing = partition.create_loop()
        await sequencing.start()
        for _ in range(7):
            await partition.decide(sequencing, *messages(50))
        assert await partition.create_loop().start() == 50

    asyncio.run(story())


def test_a_standby_takes_over_with_its_unsaved_state(partition):
    async def story():
        owner = SequencerLoop(partition.log, lambda: MemorySnapshot(bytes(32)), Rules())
        await owner.start()
        await partition.decide(owner, *messages(5))
        standby, successor = partition.create_standby(), partition.create_loop()
        await standby.catch_up()
        assert (await successor.start(standby.hand_over), partition.saved_offset) == (0, 0)
        transaction = await partition.decide(successor, *messages(1))
        assert decode_fact(transaction.facts[0]).payload.number == 5

    asyncio.run(story())


@pytest.mark.parametrize(("missed_count", "saved_offset"), [(3, 0), (30, 80)])
def test_a_takeover_waits_for_a_save_only_after_a_long_replay(partition, monkeypatch, missed_count, saved_offset):
    monkeypatch.setattr(replay, "_SAVE_EVERY", 20)

    async def story():
        owner = SequencerLoop(partition.log, lambda: MemorySnapshot(bytes(32)), Rules())
        await owner.start()
        await partition.decide(owner, *messages(50))
        standby = partition.create_standby()
        await standby.catch_up()
        await partition.decide(owner, *messages(missed_count))
        assert await partition.create_loop().start(standby.hand_over) == missed_count
        assert partition.saved_offset == saved_offset

    asyncio.run(story())


def test_a_standby_saves_once_no_more_facts_arrive(partition):
    """If the owner has failed, the standby saves before the owner's session times out."""

    async def story():
        owner = SequencerLoop(partition.log, lambda: MemorySnapshot(bytes(32)), Rules())
        await owner.start()
        standby = partition.create_standby()
        for _ in range(3):
            partition.seconds += 3
            await partition.decide(owner, *messages(150))
            await standby.catch_up()
            partition.seconds += 1
            await standby.catch_up()
        assert partition.saved_offset == 0
        partition.seconds += 1.5
        await standby.catch_up()
        assert partition.saved_offset == 450

    asyncio.run(story())


@pytest.mark.parametrize("role", ["owner", "standby"])
def test_guarantee_7_an_erased_digest_is_removed_from_disk_within_five_seconds(partition, role):
    """The digest is also removed from the write-ahead log. An open read transaction only delays the removal."""

    async def story():
        owner = snapshot_writer = partition.create_loop()
        if role == "standby":
            owner = SequencerLoop(partition.log, lambda: MemorySnapshot(bytes(32)), Rules())
            snapshot_writer = partition.create_standby()
        work = snapshot_writer.step if role == "owner" else snapshot_writer.catch_up
        await owner.start()
        transaction = await partition.decide(owner, *messages(3))
        first, second, kept = map(decode_fact, transaction.facts)
        await work()
        snapshot_writer.save()
        assert all(partition.has_bytes(fact.digest) for fact in (first, second, kept))

        async def erase(fact):
            await partition.decide(owner, sample_commands.delete_message(fact.subject.removeprefix("message/")))
            partition.seconds += 4.5
            await work()

        await erase(first)
        assert not partition.has_bytes(first.digest)
        with closing(sqlite3.connect(partition.folder / "0.db", isolation_level=None)) as reader:
            reader.executescript("BEGIN; SELECT * FROM state_meta")
            await erase(second)
            assert partition.has_bytes(second.digest)
            reader.execute("COMMIT")
            partition.seconds += 4.5
            await work()
            assert not partition.has_bytes(second.digest)
        assert partition.has_bytes(kept.digest)

    asyncio.run(story())


def test_saving_an_erasure_evicts_the_message_from_the_state_cache(partition):
    async def story():
        sequencing = partition.create_loop()
        await sequencing.start()
        added = await partition.decide(sequencing, *messages(2))
        identifier = decode_fact(added.facts[0]).subject.removeprefix("message/")
        sequencing.save()
        assert sequencing.state.group_of(identifier)

        await partition.decide(sequencing, sample_commands.delete_message(identifier))
        sequencing.save()
        assert sequencing.state.group_of(identifier) is None

    asyncio.run(story())


@pytest.mark.parametrize("role", ["owner", "standby"])
def test_guarantee_7_the_last_save_repeats_a_postponed_scrub(role):
    """Every change is saved by then, but the file still has old copies of the erased rows."""
    partition, snapshot = Partition(None, None), MemorySnapshot(bytes(32))
    snapshot.scrub = Mock(side_effect=[False, True])

    async def story():
        owner = SequencerLoop(
            partition.log, lambda: snapshot if role == "owner" else MemorySnapshot(bytes(32)), Rules()
        )
        await owner.start()
        await partition.decide(owner, *messages(1), sample_commands.delete_conversation())
        if role == "owner":
            return owner
        standby = Standby(partition.log, lambda: snapshot, 0)
        await standby.catch_up()
        return standby

    snapshot_writer = asyncio.run(story())
    for _ in range(3):
        snapshot_writer.save()
    assert snapshot.scrub.call_count == 2


def test_guarantee_7_a_standby_saves_an_erasure_while_the_log_is_unavailable(partition, monkeypatch):
    async def story():
        owner = SequencerLoop(partition.log, lambda: MemorySnapshot(bytes(32)), Rules())
        await owner.start()
        await partition.decide(owner, *messages(1), sample_commands.delete_conversation())
        standby = partition.create_standby()
        await standby.catch_up()
        assert partition.saved_offset == 0

        monkeypatch.setattr(standby, "_peek_end", Mock(side_effect=Unavailable))
        partition.seconds = 4.5
        with pytest.raises(Unavailable):
            await standby.catch_up()
        assert partition.saved_offset == owner.state.offset

    asyncio.run(story())


@pytest.mark.parametrize("is_saved", [True, False])
def test_a_standby_reports_a_postponed_save_and_keeps_the_changes(partition, monkeypatch, is_saved):
    async def story():
        owner = SequencerLoop(partition.log, lambda: MemorySnapshot(bytes(32)), Rules())
        await owner.start()
        await partition.decide(owner, *messages(2))
        standby = partition.create_standby()
        await standby.catch_up()
        assert not standby.has_failed_to_save

        if not is_saved:
            monkeypatch.setattr(SqliteSnapshot, "save", lambda *_: False)
        partition.seconds = 31
        await standby.catch_up()
        assert standby.has_failed_to_save != is_saved

        successor = partition.create_loop()
        await successor.start(standby.hand_over)
        transaction = await partition.decide(successor, *messages(1))
        assert decode_fact(transaction.facts[0]).payload.number == 2

    asyncio.run(story())


def test_guarantee_1_a_standby_never_saves_a_state_that_it_has_handed_over(partition, monkeypatch):
    """After a failed commit, that state contains facts that the log lacks."""

    async def story():
        owner = SequencerLoop(partition.log, lambda: MemorySnapshot(bytes(32)), Rules())
        await owner.start()
        await partition.decide(owner, *messages(2))
        standby, successor = partition.create_standby(), partition.create_loop()
        await standby.catch_up()
        await successor.start(standby.hand_over)

        monkeypatch.setattr(partition.log, "commit", Mock(side_effect=Unavailable))
        with pytest.raises(Unavailable):
            await partition.decide(successor, *messages(1))
        standby.save()
        assert partition.saved_offset == 0

    asyncio.run(story())


def test_guarantee_7_a_scrub_that_fails_on_a_full_disk_is_reported_and_not_counted_as_done(partition, monkeypatch):
    full = sqlite3.OperationalError("database or disk is full")
    full.sqlite_errorcode, full.sqlite_errorname = 13, "SQLITE_FULL"
    monkeypatch.setattr(snapshot_sqlite, "truncate_wal", Mock(side_effect=full))
    errors = []

    assert SqliteSnapshot(partition.database, Rules(), errors.append).scrub() is False
    assert [error.__cause__ for error in errors] == [full]

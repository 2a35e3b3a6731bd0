"""The sequencer's loop: checks at startup, failed transactions, retries, and erasure."""

from __future__ import annotations

import asyncio
import itertools
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest

from mnemolog.domain.codec import Envelope, decode_command, decode_fact, decode_outcome, encode_command
from mnemolog.domain.erasure import ranges
from mnemolog.domain.erasure.ranges import EraseRange
from mnemolog.domain.routing import slot_of_command
from mnemolog.domain.values import records as record
from mnemolog.domain.values.errors import Corrupt, Malformed, Unavailable
from mnemolog.domain.values.outcomes import Accepted, Outcome
from mnemolog.domain.values.records import CONTROL_KEY, CommandRecord, Position, Transaction
from mnemolog.domain.values.rules import Rules
from mnemolog.domain.values.schema import Command
from mnemolog.domain.values.streams import own_id
from mnemolog.workers.log.sqlite.log import SqliteLog
from mnemolog.workers.retention.eraser import ACTOR, proposals
from mnemolog.workers.sequencer import loop, replay
from mnemolog.workers.sequencer.loop import SequencerLoop
from tests.support import sample_commands
from tests.support.doubles.log import MemoryLog
from tests.support.doubles.snapshot import MemorySnapshot

pytestmark = pytest.mark.unit

NOON = 1_795_003_200_000_000


@dataclass
class Partition:
    log: Any
    snapshot: MemorySnapshot = field(default_factory=lambda: MemorySnapshot(b"k" * 32))
    numbers: Any = field(default_factory=itertools.count)
    sequencing: SequencerLoop = field(init=False)

    def __post_init__(self) -> None:
        self.sequencing = SequencerLoop(self.log, lambda: self.snapshot, Rules())

    def record(self, command: Command, identifier: str = "") -> CommandRecord:
        """Return a command's record."""
        n = next(self.numbers)
        name = identifier or f"c{n}"
        slot = slot_of_command("acme", name, command) or 0
        return encode_command(Envelope(name, "acme", "client/x", slot, bytes([n]) * 32, command))

    async def decide(self, *commands: Command | CommandRecord) -> Transaction:
        """Append commands and process them as one batch."""
        await self.log.append(0, [c if isinstance(c, CommandRecord) else self.record(c) for c in commands])
        transaction = await self.sequencing.step()
        assert transaction is not None
        return transaction

    async def read_outcome(self, identifier: str) -> Outcome:
        """Return a command's outcome."""
        return decode_outcome(await self.log.outcome(0, identifier))


def make_partition(marker: Sequence[int] = (0,)) -> Partition:
    """Return an empty partition that appends the given numbers of markers after transactions, cyclically."""
    markers = itertools.cycle(marker)
    return Partition(MemoryLog(lambda: NOON, marker=lambda: next(markers)))


def memory_of(transaction: Transaction) -> str:
    """Return the memory id of a transaction's first fact."""
    return own_id(transaction.facts[0].headers["stream"])


# ---- start -----------------------------------------------------------------------------------------------------------


def test_an_empty_log_has_nothing_to_replay_or_decide() -> None:

    async def story() -> None:
        partition = make_partition()
        assert await partition.sequencing.start() == 0
        assert await partition.sequencing.step() is None
        assert await partition.sequencing.step() is None

    asyncio.run(story())


def test_stepping_the_sequencer_before_starting_it_raises() -> None:
    with pytest.raises(RuntimeError, match="has not been started"):
        asyncio.run(make_partition().sequencing.step())


def test_a_start_replays_only_the_facts_after_the_snapshot() -> None:
    """`start` returns the number of replayed records."""

    async def story() -> None:
        partition = make_partition([0, 2])
        await partition.sequencing.start()
        for _ in range(3):
            await partition.decide(sample_commands.add_memory())
        partition.sequencing.save()
        await partition.decide(sample_commands.add_memory())
        restarted = Partition(partition.log.again(), partition.snapshot)
        assert await restarted.sequencing.start() == 1
        restarted.sequencing.save()
        assert await Partition(partition.log.again(), partition.snapshot).sequencing.start() == 0
        assert await Partition(partition.log.again()).sequencing.start() == 4

    asyncio.run(story())


def test_guarantee_1_a_snapshot_of_a_longer_log_is_discarded() -> None:
    """The log is the source of truth, even after it was restored from a backup."""

    async def story() -> None:
        long = make_partition()
        await long.sequencing.start()
        for _ in range(5):
            await long.decide(sample_commands.add_memory())
        long.sequencing.save()
        short = Partition(MemoryLog(lambda: NOON), long.snapshot)
        assert await short.sequencing.start() == 0
        assert (short.sequencing.state.offset, short.sequencing.state.position) == (0, Position(0, 0))
        transaction = await short.decide(sample_commands.add_memory())
        assert transaction.facts[0].headers["ordinal"] == "0"

    asyncio.run(story())


def test_guarantee_2_a_command_is_decided_again_if_the_log_has_lost_its_facts() -> None:
    """The loss is found even if markers fill the lost offsets. Facts that were erased do not count as lost."""

    async def story() -> None:
        partition = make_partition([0, 1])
        await partition.sequencing.start()
        await partition.decide(sample_commands.add_memory("kept"))
        lost = await partition.decide(sample_commands.add_memory("lost"))
        partition.sequencing.save()
        partition.log.lose(0, 2)
        partition.log._partitions[0].following_fact += 2
        restarted = Partition(partition.log.again(), partition.snapshot)
        assert await restarted.sequencing.start() == 1
        transaction = await restarted.sequencing.step()
        assert transaction is not None
        assert [fact.key for fact in transaction.facts] == [fact.key for fact in lost.facts]
        restarted.sequencing.save()
        restarted.numbers = itertools.count(9)  # skip the command ids already in use
        await restarted.decide(sample_commands.delete_memory(memory_of(transaction)))
        partition.log.compact(0)
        assert (
            await Partition(partition.log.again(), partition.snapshot).sequencing.start() == 2
        )  # the erasure's two records

    asyncio.run(story())


def test_guarantee_2_facts_of_another_command_log_are_refused() -> None:
    """The command log must contain the last decided command at its recorded offset."""

    async def story() -> None:
        partition = make_partition()
        await partition.sequencing.start()
        await partition.decide(sample_commands.add_memory(), sample_commands.add_memory())
        other = MemoryLog(lambda: NOON)
        other._partitions[0].facts = partition.log._partitions[0].facts
        other._partitions[0].following_fact = partition.log._partitions[0].following_fact
        with pytest.raises(Corrupt, match="up to offset 2 were processed, but the command log ends at 0"):
            await Partition(other).sequencing.start()
        await other.append(0, [partition.record(sample_commands.add_memory(), f"other{n}") for n in range(2)])
        with pytest.raises(Corrupt, match="the command at offset 1 is not the one that was originally processed"):
            await Partition(other).sequencing.start()

    asyncio.run(story())


def test_guarantee_9_startup_fails_if_undecided_commands_were_deleted() -> None:
    """The error names both offsets, and `accept_loss` overrides it. Decided commands may be deleted."""

    async def story() -> None:
        partition = make_partition()
        await partition.sequencing.start()
        await partition.decide(sample_commands.add_memory())
        await partition.log.append(0, [partition.record(sample_commands.add_memory()) for _ in range(3)])
        partition.log.expire(0, 1)
        await Partition(partition.log.again()).sequencing.start()
        partition.log.expire(0, 3)
        with pytest.raises(Corrupt, match="starts at offset 3, but the next command to process is at 1"):
            await Partition(partition.log.again()).sequencing.start()
        accepting = SequencerLoop(partition.log.again(), lambda: MemorySnapshot(b"k" * 32), Rules(), accept_loss=True)
        await accepting.start()
        assert accepting.state.position == Position(0, 3)

    asyncio.run(story())


def test_startup_fails_on_an_unknown_fact_type() -> None:
    """Skipping the fact could change later decisions."""

    async def story() -> None:
        partition = make_partition()
        await partition.sequencing.start()
        transaction = await partition.decide(sample_commands.add_memory())
        strange = replace(
            transaction.facts[0], key="x@0", headers={**transaction.facts[0].headers, "ce_type": "memory.sung.v1"}
        )
        partition.log._partitions[0].facts.append(replace(strange, offset=1))
        partition.log._partitions[0].following_fact = 2
        with pytest.raises(Malformed, match="x@0 at offset 1"):
            await Partition(partition.log.again()).sequencing.start()

    asyncio.run(story())


def test_guarantee_2_a_restart_recovers_the_position_after_rejected_commands() -> None:
    """Rejections leave no facts, so the control record has the position. Compaction keeps that record."""

    async def story() -> None:
        partition = make_partition([1])
        await partition.sequencing.start()
        kept = memory_of(await partition.decide(sample_commands.add_memory()))
        await partition.decide(sample_commands.delete_memory("w"))
        await partition.decide(
            sample_commands.update_memory(kept, content="new"),
            sample_commands.delete_memory("y"),
            sample_commands.delete_memory("z"),
        )
        position = partition.sequencing.state.position
        for _ in range(2):
            restarted = Partition(partition.log.again())
            await restarted.sequencing.start()
            assert restarted.sequencing.state.position == position
            assert restarted.sequencing.state.last_command == partition.sequencing.state.last_command
            partition.log.compact(0, nulls=True)
        partition.log.expire(0, position.offset - 1)  # decided commands may expire without being decided again
        await Partition(partition.log.again()).sequencing.start()

    asyncio.run(story())


def test_a_long_replay_saves_its_progress_periodically(monkeypatch: pytest.MonkeyPatch) -> None:
    """After a crash, the replay resumes from the last save."""
    monkeypatch.setattr(replay, "_SAVE_EVERY", 4)
    monkeypatch.setattr(replay, "_PAGE_FACTS", 2)

    async def story() -> None:
        partition = make_partition()
        await partition.sequencing.start()
        for _ in range(9):
            await partition.decide(sample_commands.add_memory())
        restarted = Partition(partition.log.again())
        assert await restarted.sequencing.start() == 9
        _, offset, _, _ = restarted.snapshot.start()
        assert offset >= 4

    asyncio.run(story())


# ---- step ------------------------------------------------------------------------------------------------------------


def test_guarantee_1_a_failed_transaction_requires_a_restart_from_the_log() -> None:
    """The state is ahead of the log, so it is discarded, and the same commands are decided again."""

    async def story() -> None:
        partition = make_partition()
        await partition.sequencing.start()
        await partition.log.append(0, [partition.record(sample_commands.add_memory("kept"), "c")])
        commit = partition.log.commit

        async def failing(*_: object) -> int:
            message = "disk full"
            raise OSError(message)

        partition.log.commit = failing
        with pytest.raises(OSError, match="disk full"):
            await partition.sequencing.step()
        partition.sequencing.save()
        assert partition.snapshot.start()[1] == 0
        with pytest.raises(RuntimeError, match="transaction failed"):
            await partition.sequencing.step()
        partition.log.commit = commit
        await partition.sequencing.start()
        assert await partition.sequencing.step() is not None
        (record,) = await partition.log.facts(0, 0, 9)
        assert (record.headers["version"], record.headers["ordinal"]) == ("0", "0")

    asyncio.run(story())


@pytest.mark.parametrize("error", [Unavailable("the disk does not answer"), Corrupt("the file is damaged")])
@pytest.mark.parametrize("read", ["acceptances", "stream"])
def test_guarantee_2_no_command_is_decided_if_the_state_cannot_be_read(
    read: str, error: Exception, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The command is not at fault, so it is neither rejected nor dead-lettered. It is decided after a restart."""

    async def story() -> None:
        partition = make_partition()
        await partition.sequencing.start()
        await partition.log.append(0, [partition.record(sample_commands.add_memory("kept"), "c")])
        with monkeypatch.context() as patch:
            patch.setattr(partition.snapshot, read, Mock(side_effect=error))
            with pytest.raises(type(error), match=str(error)):
                await partition.sequencing.step()
        assert await partition.log.facts(0, 0, 9) == []
        await partition.sequencing.start()
        decided = await partition.sequencing.step()
        assert decided is not None
        assert isinstance(decode_outcome(decided.outcomes[0]).result, Accepted)

    asyncio.run(story())


def test_guarantee_2_gaps_between_commands_are_skipped_and_counted() -> None:
    """Every publisher's transaction leaves a marker; every command is decided once, in order."""

    async def story() -> None:
        partition = make_partition([1, 2, 0])
        await partition.sequencing.start()
        for n in range(7):
            await partition.log.append(0, [partition.record(sample_commands.add_memory(), f"c{n}")])
        while await partition.sequencing.step() is not None:
            pass
        facts = [decode_fact(r) for r in await partition.log.facts(0, 0, 99)]
        assert [fact.command for fact in facts] == [f"c{n}" for n in range(7)]
        assert partition.sequencing._intake.holes == sum([1, 2, 0, 1, 2, 0])

    asyncio.run(story())


def test_a_batch_ends_at_the_byte_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    """The command that reaches the limit is the last of its transaction."""
    monkeypatch.setattr(record, "READ_BYTES", 2_000)

    async def story() -> None:
        partition = make_partition()
        await partition.sequencing.start()
        sizes = [100, 100, 3_000, 900, 900, 900]
        await partition.log.append(0, [partition.record(sample_commands.add_memory("x" * size)) for size in sizes])
        batches = []
        while (transaction := await partition.sequencing.step()) is not None:
            batches.append(len(transaction.facts))
        assert batches == [3, 2, 1]

    asyncio.run(story())


@pytest.mark.parametrize("batch", [("reject",), ("accept", "reject"), ("accept", "repeat"), ("reject", "accept")])
def test_guarantee_2_the_last_command_of_a_batch_is_never_decided_twice(batch: tuple[str, ...]) -> None:
    """If the last command produces no fact, a control record stores the position."""

    async def story() -> None:
        partition = make_partition()
        await partition.sequencing.start()
        await partition.decide(partition.record(sample_commands.add_memory(), "first"))
        kinds = {
            "accept": sample_commands.add_memory(),
            "reject": sample_commands.delete_memory("x"),
        }
        records = [
            partition.record(sample_commands.add_memory(), "first")
            if kind == "repeat"
            else partition.record(kinds[kind])
            for kind in batch
        ]
        transaction = await partition.decide(*records)
        assert transaction.control == (batch[-1] != "accept")
        restarted = Partition(partition.log.again())
        await restarted.sequencing.start()
        assert await restarted.sequencing.step() is None

    asyncio.run(story())


# ---- erasure ---------------------------------------------------------------------------------------------------------


def test_guarantee_3_a_retry_queued_behind_the_erasure_returns_the_original_result(tmp_path: Path) -> None:
    """The retry contains the erased text, so its command is also scrubbed from the files."""

    async def story() -> None:
        partition = Partition(SqliteLog(tmp_path / "m.db", lambda: NOON))
        await partition.sequencing.start()
        add = partition.record(sample_commands.add_memory("top-secret"), "add")
        memory = memory_of(await partition.decide(add))
        await partition.log.append(
            0, [partition.record(sample_commands.delete_memory(memory)), replace(add), replace(add)]
        )
        monkey = pytest.MonkeyPatch()
        monkey.setattr(loop, "BATCH", 1)
        with monkey.context():
            while await partition.sequencing.step() is not None:
                pass
        monkey.undo()
        result = (await partition.read_outcome("add")).result
        assert isinstance(result, Accepted)
        assert result.repeated
        await partition.decide(replace(add))
        assert [r.value for r in await partition.log.commands(0, 0, 9) if r.headers["ce_id"] == "add"] == [None] * 4
        await partition.log.scrub()
        await partition.log.close()

    asyncio.run(story())
    assert [p.name for p in tmp_path.iterdir() if b"top-secret" in p.read_bytes()] == []


def test_erasure_completes_when_interleaved_with_user_commands(monkeypatch: pytest.MonkeyPatch) -> None:
    """Each memory has nine facts: its creation, seven updates and its deletion. That makes three ranges."""
    monkeypatch.setattr(ranges, "ERASE_LIMIT", 3)

    async def story() -> None:
        partition = make_partition()
        await partition.sequencing.start()
        memories = [memory_of(await partition.decide(sample_commands.add_memory())) for _ in range(2)]
        for n in range(7):
            await partition.decide(*(sample_commands.update_memory(memory, content=f"{n}") for memory in memories))
        state = partition.sequencing.state
        assert proposals(state, bytes) == []
        await partition.decide(*(sample_commands.delete_memory(memory) for memory in memories))
        rounds = 0
        while proposed := proposals(state, bytes):
            assert len(proposed) == len(state.erasing)
            await partition.decide(*proposed, sample_commands.add_memory("in between"))
            rounds += 1
        assert rounds == 3
        gone = {f"acme/memory/{memory}@{n}" for memory in memories for n in range(9)}
        assert {r.key for r in await partition.log.facts(0, 0, 999) if r.value is None} == gone
        assert state.erasing == set()

    asyncio.run(story())


def test_a_duplicate_proposal_erases_no_fact_twice(monkeypatch: pytest.MonkeyPatch) -> None:
    """Both proposals have the same command id."""
    monkeypatch.setattr(ranges, "ERASE_LIMIT", 2)

    async def story() -> None:
        partition = make_partition()
        await partition.sequencing.start()
        memory = memory_of(await partition.decide(sample_commands.add_memory()))
        await partition.decide(*(sample_commands.update_memory(memory, content=f"{n}") for n in range(3)))
        await partition.decide(sample_commands.delete_memory(memory))
        (first,), (second,) = (proposals(partition.sequencing.state, bytes) for _ in range(2))
        assert first.headers["ce_id"] == second.headers["ce_id"]
        envelope = decode_command(first)
        assert envelope.actor == ACTOR
        assert isinstance(envelope.command, EraseRange)
        await partition.decide(first, second, first, second)
        assert partition.sequencing.state.erasing == set()
        nulls = [r.key for r in await partition.log.facts(0, 0, 999) if r.value is None]
        assert sorted(nulls) == sorted(set(nulls))

    asyncio.run(story())


def test_guarantee_7_a_restart_resumes_unfinished_erasures(monkeypatch: pytest.MonkeyPatch) -> None:
    """Erasures resume both with and without a snapshot."""
    monkeypatch.setattr(ranges, "ERASE_LIMIT", 2)

    async def story() -> None:
        partition = make_partition()
        await partition.sequencing.start()
        memory = memory_of(await partition.decide(sample_commands.add_memory()))
        await partition.decide(*(sample_commands.update_memory(memory, content=f"{n}") for n in range(5)))
        await partition.decide(sample_commands.delete_memory(memory))
        partition.sequencing.save()
        for snapshot in (partition.snapshot, MemorySnapshot(b"z" * 32)):
            restarted = Partition(partition.log.again(), snapshot)
            await restarted.sequencing.start()
            assert restarted.sequencing.state.erasing == {f"acme/memory/{memory}"}
            assert proposals(restarted.sequencing.state, bytes)

    asyncio.run(story())


def test_a_replay_skips_control_records_and_tombstones() -> None:

    async def story() -> None:
        partition = make_partition([1])
        await partition.sequencing.start()
        memory = memory_of(await partition.decide(sample_commands.add_memory()))
        await partition.decide(sample_commands.delete_memory(memory), sample_commands.delete_memory("x"))
        kinds = [(r.key == CONTROL_KEY, r.value is None) for r in await partition.log.facts(0, 0, 9)]
        assert kinds == [(False, False), (False, False), (False, True), (True, False)]
        restarted = Partition(partition.log.again())
        assert await restarted.sequencing.start() == 4
        assert restarted.sequencing.state.offset == await partition.log.end(0)

    asyncio.run(story())


# ---- control records, unreadable commands and prefetching ------------------------------------------------------------


@pytest.mark.parametrize("write", [SequencerLoop.settle, SequencerLoop.write_control_record])
def test_guarantee_9_a_control_record_skips_no_waiting_command(write) -> None:
    async def story() -> None:
        partition = make_partition()
        await partition.sequencing.start()
        await partition.log.append(0, [partition.record(sample_commands.add_memory(), "waiting")])

        await write(partition.sequencing)

        assert await partition.sequencing.step() is not None
        assert isinstance((await partition.read_outcome("waiting")).result, Accepted)

    asyncio.run(story())


def test_an_unreadable_command_is_rejected_with_its_fault_and_not_as_a_bug(caplog) -> None:
    async def story() -> None:
        partition = make_partition()
        await partition.sequencing.start()
        unreadable = replace(partition.record(sample_commands.add_memory(), "unreadable"), value=b"{")
        with pytest.raises(Malformed) as fault:
            decode_command(unreadable)

        (letter,) = (await partition.decide(unreadable)).dead_letters

        assert letter.reason == (await partition.read_outcome("unreadable")).result.detail == str(fault.value)
        assert "could not be processed" not in caplog.text

    asyncio.run(story())


def test_the_memories_that_a_batch_erases_are_loaded_in_one_read(monkeypatch) -> None:
    async def story() -> None:
        partition = make_partition()
        await partition.sequencing.start()
        added = await partition.decide(*(sample_commands.add_memory(f"text {n}") for n in range(3)))
        streams = [fact.headers["stream"] for fact in added.facts]
        partition.sequencing.save()
        load_streams = Mock(wraps=partition.snapshot.load_streams)
        monkeypatch.setattr(partition.snapshot, "load_streams", load_streams)

        await partition.decide(*(sample_commands.erase("memory", own_id(stream)) for stream in streams))

        load_streams.assert_called_once_with(streams)

    asyncio.run(story())


@pytest.mark.parametrize("write", [SequencerLoop.settle, SequencerLoop.write_control_record])
def test_guarantee_9_deleted_markers_are_not_mistaken_for_lost_commands(write) -> None:
    async def story() -> None:
        partition = make_partition([2])
        await partition.sequencing.start()
        await partition.decide(sample_commands.add_memory())

        await write(partition.sequencing)
        end = await partition.log.end(0)
        await partition.sequencing.settle()
        assert await partition.log.end(0) == end, "a settled partition writes nothing"

        partition.log.expire(0, 3)
        restarted = Partition(partition.log.again())
        await restarted.sequencing.start()
        assert restarted.sequencing.state.position == Position(0, 3)

    asyncio.run(story())

"""A replay rebuilds the state from the facts, and rejects a command log that contradicts them."""

from __future__ import annotations

import asyncio
from dataclasses import replace

import pytest

from mnemolog.domain.values.errors import Corrupt, Malformed
from mnemolog.domain.values.records import Position
from mnemolog.domain.values.rules import Rules
from mnemolog.workers.sequencer.loop import SequencerLoop
from mnemolog.workers.sequencer.replay import replay
from mnemolog.workers.sequencer.state import State
from tests.support.doubles.snapshot import MemorySnapshot
from tests.support.given import KEY
from tests.support.pipeline import Pipeline
from tests.support.sample_commands import add_memory, add_message, delete_memory, update_memory

pytestmark = pytest.mark.unit


def run_replay(pipeline: Pipeline, state: State | None = None) -> tuple[State, int]:
    """Replay into a state, a fresh one by default. Return it and the number of records read."""
    state = state or pipeline.fresh_state()
    return state, asyncio.run(replay(pipeline.log, 0, state))


def dump_state(state: State) -> object:
    """Return all contents of a state, saved or not."""
    state.save()
    snapshot = state._snapshot
    assert isinstance(snapshot, MemorySnapshot)
    return snapshot._all, snapshot._stand


def make_history() -> Pipeline:
    """Return a log of six commands: three creations, an update, an erasure and a rejection."""
    pipeline = Pipeline()
    memory = pipeline.say(add_memory("one"))
    pipeline.say(update_memory(memory, content="two"), add_message(), add_memory("three"), delete_memory(memory))
    pipeline.ask(delete_memory(memory))
    return pipeline


def test_guarantee_1_a_full_replay_equals_the_live_state() -> None:
    pipeline = make_history()
    state, read_count = run_replay(pipeline)
    live = pipeline.sequencings[0].state
    assert read_count == len(pipeline.facts())
    assert (state.position, state.last_command) == (Position(0, 6), "command-6")
    assert dump_state(state) == dump_state(live)


def test_guarantee_1_a_replay_from_a_snapshot_equals_a_full_replay() -> None:
    """Only the two facts after the snapshot are read."""
    pipeline = make_history()
    pipeline.sequencings[0].save()
    known = pipeline.snapshots[0].start()[1]
    pipeline.say(add_memory("four"), add_memory("five"))
    state, read_count = run_replay(pipeline, State(pipeline.snapshots[0]))
    assert (known, read_count) == (len(pipeline.facts()) - 2, 2)
    assert dump_state(state) == dump_state(run_replay(pipeline)[0])
    assert run_replay(pipeline, state)[1] == 0


def test_guarantee_1_a_paged_replay_saves_its_progress(monkeypatch: pytest.MonkeyPatch) -> None:
    """The page size does not affect the state."""
    monkeypatch.setattr("mnemolog.workers.sequencer.replay._PAGE_FACTS", 2)
    monkeypatch.setattr("mnemolog.workers.sequencer.replay._SAVE_EVERY", 0)
    pipeline = make_history()
    pipeline.say(add_memory("a page of its own"))
    snapshot = MemorySnapshot(KEY)
    state, read_count = run_replay(pipeline, State(snapshot))
    assert read_count == len(pipeline.facts()) == 9
    assert snapshot.start()[1:] == (read_count, Position(0, 7), "command-7")
    assert dump_state(state) == dump_state(pipeline.sequencings[0].state)


def test_guarantee_1_a_replay_of_a_compacted_log_reaches_its_end() -> None:
    """The replay reaches the end even if compaction has removed the last records."""
    pipeline = make_history()
    pipeline.log.compact(0, nulls=True)
    state, read_count = run_replay(pipeline)
    assert read_count == len(pipeline.facts())
    assert state.offset == asyncio.run(pipeline.log.end(0))
    assert state.position == Position(0, 6)
    pipeline.log._partitions[0].facts.clear()
    positioned = pipeline.fresh_state()
    positioned.position, positioned.last_command = Position(0, 6), "command-6"
    assert run_replay(pipeline, positioned)[0].offset == asyncio.run(pipeline.log.end(0))


def test_a_command_log_that_is_too_short_is_rejected() -> None:
    """The facts refer to six commands, so they cannot come from a log that has one."""
    pipeline, other = make_history(), Pipeline()
    other.say(add_memory())
    pipeline.log._partitions[0].commands = other.log._partitions[0].commands
    pipeline.log._partitions[0].following_command = 1
    with pytest.raises(
        Corrupt, match=r"up to offset 6 were processed, but the command log ends at 1: .*not the log that"
    ):
        run_replay(pipeline)


def test_guarantee_2_a_different_last_command_is_rejected() -> None:
    """If the log still has the last decided command, its id must match the one in the facts."""
    pipeline = make_history()
    commands = pipeline.log._partitions[0].commands
    commands[-1] = replace(commands[-1], headers={**commands[-1].headers, "ce_id": "somebody-elses"})
    with pytest.raises(Corrupt, match="the command at offset 5 is not the one that was originally processed"):
        run_replay(pipeline)


def test_deleted_undecided_commands_stop_the_replay() -> None:
    """The error names the start of the log and the first undecided offset."""
    pipeline = make_history()
    asyncio.run(pipeline.log.append(0, [pipeline.record(add_memory()) for _ in range(3)]))
    pipeline.log.expire(0, 8)
    with pytest.raises(Corrupt, match="the command log starts at offset 8, but the next command to process is at 6"):
        run_replay(pipeline)


def test_a_replay_accepts_that_decided_commands_were_deleted() -> None:
    """The last decided command and all earlier ones may be missing."""
    pipeline = make_history()
    del pipeline.log._partitions[0].commands[-1]
    assert run_replay(pipeline)[0].position == Position(0, 6)
    pipeline.log.expire(0, 6)
    assert run_replay(pipeline)[0].position == Position(0, 6)


def test_guarantee_1_an_unknown_fact_stops_the_replay() -> None:
    """A fact of an unknown type is never skipped, and the state stops just before it."""
    pipeline = make_history()
    facts = pipeline.log._partitions[0].facts
    facts[2] = replace(facts[2], headers={**facts[2].headers, "ce_type": "memory.memory-dreamt.v1"})
    state = pipeline.fresh_state()
    with pytest.raises(Malformed, match=r"offset 2 .*memory-dreamt"):
        asyncio.run(replay(pipeline.log, 0, state))
    assert state.offset == 2


def test_a_snapshot_ahead_of_the_log_is_discarded() -> None:
    """The snapshot belongs to another log, so the sequencer rebuilds its state from the facts."""
    pipeline, other = make_history(), Pipeline()
    pipeline.sequencings[0].save()
    other.say(add_memory())
    sequencing = SequencerLoop(other.log, lambda: pipeline.snapshots[0], Rules())
    assert asyncio.run(sequencing.start()) == 1
    assert dump_state(sequencing.state) == dump_state(other.sequencings[0].state)

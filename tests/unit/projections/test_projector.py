"""The projector applies whole commands, skips nothing, and refills a lost store."""

from __future__ import annotations

import asyncio
import copy
from collections.abc import Sequence
from dataclasses import replace
from unittest.mock import patch

import pytest

from mnemolog.domain.ports.checkpoints import digest_command
from mnemolog.domain.ports.storage import Applied, Checkpoint
from mnemolog.domain.values.errors import Malformed, Unavailable
from mnemolog.domain.values.records import CONTROL_KEY, START, FactRecord, Position
from mnemolog.domain.values.view_ops import Op
from mnemolog.projections.projector import Projector, drop_partial_command
from mnemolog.projections.views import keys
from tests.support.doubles.store import MemoryStore
from tests.support.pipeline import Pipeline
from tests.support.sample_commands import (
    add_memory,
    append_events,
    create_session,
    create_space,
    delete_memory,
    event,
    update_memory,
)

pytestmark = pytest.mark.unit


class Watched(MemoryStore):
    """A store that records where each batch ended."""

    def __init__(self) -> None:
        super().__init__()
        self.ends: list[int] = []

    async def apply(self, partition: int, follows: int, ops: Sequence[Op], checkpoint: Checkpoint) -> Applied:
        self.ends.append(checkpoint.offset)
        return await super().apply(partition, follows, ops, checkpoint)


class Failing(MemoryStore):
    """A store that fails once, on its n-th batch."""

    def __init__(self, when: int) -> None:
        super().__init__()
        self._left = when

    async def apply(self, partition: int, follows: int, ops: Sequence[Op], checkpoint: Checkpoint) -> Applied:
        await asyncio.sleep(0)
        self._left -= 1
        if self._left == 0:
            raise Unavailable
        return await super().apply(partition, follows, ops, checkpoint)


def fact(source: int, index: int, count: int) -> FactRecord:
    """Return a fact record with only the headers that determine batch boundaries."""
    return FactRecord("k", {"source": f"0:{source}", "index": str(index), "count": str(count)}, b"{}")


def step(projector: Projector) -> int:
    return asyncio.run(projector.step())


def views(store: MemoryStore) -> object:
    """Return the store's contents."""
    return store.all_rows, store.all_places, store._checkpoints


def rebuilt(pipeline: Pipeline) -> object:
    """Return the contents of a store rebuilt from the first fact."""
    projector = Projector(pipeline.log, store := MemoryStore())
    while step(projector):
        pass
    return views(store)


def test_a_full_batch_drops_a_trailing_command_that_may_be_incomplete() -> None:
    one, two = [fact(0, n, 3) for n in range(3)], [fact(1, n, 2) for n in range(2)]
    records = [*one, *two]
    assert [len(drop_partial_command(records[:limit], limit)) for limit in range(3, 6)] == [3, 3, 5]
    assert len(drop_partial_command(records[:4], 5)) == 4
    assert drop_partial_command([], 5) == []


def test_a_command_whose_last_facts_were_erased_ends_at_the_next_command() -> None:
    records = [fact(0, 0, 3), fact(1, 0, 3), fact(1, 1, 3)]
    assert len(drop_partial_command(records, 3)) == 1


def test_a_null_record_marks_the_end_of_a_command() -> None:
    """Null records and the control record always follow complete commands."""
    null = FactRecord("k", {}, None)
    assert len(drop_partial_command([fact(0, 0, 1), null], 2)) == 2
    assert len(drop_partial_command([fact(0, 0, 1), null, fact(1, 0, 2)], 3)) == 2


def test_a_command_that_fills_the_whole_read_is_still_applied() -> None:
    """Dropping the only command in a batch would stall the projector forever."""
    assert len(drop_partial_command([fact(0, n, 9) for n in range(3)], 3)) == 3


def test_guarantee_2_no_batch_ends_inside_a_command(monkeypatch: pytest.MonkeyPatch) -> None:
    """Even with the smallest reads, readers see all events of an append or none."""
    pipeline = Pipeline()
    space = pipeline.say(create_space())
    session = pipeline.say(create_session(space))
    for _ in range(4):
        pipeline.say(append_events(space, session, event(), event()))
    monkeypatch.setattr("mnemolog.projections.projector.BATCH", 3)
    projector = Projector(pipeline.log, store := Watched())
    while step(projector):
        count = asyncio.run(store.count(0, keys.index("events", "acme", session)))
        assert count % 2 == 0
    assert store.ends == [2, 4, 6, 8, 10]
    assert views(store) == rebuilt(pipeline)


def test_guarantee_2_no_batch_of_long_facts_ends_inside_a_command(monkeypatch: pytest.MonkeyPatch) -> None:
    """A read that stops at its byte limit can also split a command."""
    monkeypatch.setattr("mnemolog.domain.values.records.READ_BYTES", 3_000)
    pipeline = Pipeline()
    space = pipeline.say(create_space())
    session = pipeline.say(create_session(space))
    for n in range(9):
        pipeline.say(append_events(space, session, event("long" * 20 * (n + 1)), event()))
    projector = Projector(pipeline.log, store := Watched())
    while step(projector):
        count = asyncio.run(store.count(0, keys.index("events", "acme", session)))
        assert count % 2 == 0
    assert len(store.ends) > 3
    assert views(store) == rebuilt(pipeline)


def test_guarantee_5_control_records_advance_the_position() -> None:
    """A rejection leaves no fact, but a reader waiting for its position must not wait forever."""
    pipeline = Pipeline()
    pipeline.say(add_memory())
    for _ in range(2):
        pipeline.ask(delete_memory("no-id"))
    pipeline.project()
    assert pipeline.facts()[-1].key == CONTROL_KEY
    assert pipeline.projectors[0].checkpoint == Checkpoint(3, Position(0, 3), digest_command("command-3"))
    assert asyncio.run(pipeline.store.checkpoint(0)) == pipeline.projectors[0].checkpoint


def test_null_records_only_advance_the_offset() -> None:
    """The `Erased` fact alone removes data from the views."""
    pipeline = Pipeline()
    memory = pipeline.say(add_memory())
    pipeline.say(update_memory(memory, content="new"), delete_memory(memory))
    assert [record.value for record in pipeline.facts()][-2:] == [None, None]
    pipeline.project()
    assert pipeline.store.all_rows == {0: {}}
    assert pipeline.projectors[0].checkpoint == Checkpoint(5, Position(0, 3), digest_command("command-3"))


def test_guarantee_6_an_unknown_fact_stops_the_projector() -> None:
    pipeline = Pipeline()
    pipeline.say(add_memory("one"), add_memory("two"))
    facts = pipeline.log._partitions[0].facts
    facts[1] = replace(facts[1], headers={**facts[1].headers, "ce_type": "memory.memory-dreamt.v1"})
    for _ in range(2):
        with pytest.raises(Malformed, match="dreamt"):
            step(pipeline.projectors[0])
    assert asyncio.run(pipeline.store.checkpoint(0)) is None
    assert pipeline.projectors[0].checkpoint == Checkpoint(0, START)
    assert pipeline.store.all_rows == {}


@pytest.mark.parametrize("new", [0, 1])
@pytest.mark.parametrize("kept", [0, 2])
def test_guarantee_6_a_lost_or_restored_store_is_refilled(kept: int, new: int) -> None:
    """The projector restarts from the store's own checkpoint, even if no new facts arrive."""
    pipeline = Pipeline()
    memory = pipeline.say(add_memory("one"), add_memory("two"))
    pipeline.project()
    backup = copy.deepcopy(pipeline.store) if kept else MemoryStore()
    pipeline.say(update_memory(memory, content="changed"), add_memory("three"))
    pipeline.project()
    vars(pipeline.store).update(vars(backup))
    pipeline.say(add_memory("four") if new else update_memory(memory, content="last"))
    pipeline.project()
    assert views(pipeline.store) == rebuilt(pipeline)
    vars(pipeline.store).update(vars(MemoryStore()))
    pipeline.project()
    assert views(pipeline.store) == rebuilt(pipeline)


@pytest.mark.parametrize("new", [0, 1, 5])
@pytest.mark.parametrize("restarted", [False, True])
def test_guarantee_6_views_are_rebuilt_if_the_log_has_lost_facts(new: int, *, restarted: bool) -> None:
    """The log may still end below the checkpoint, or have grown past it with different facts.

    A running projector notices before the log grows, but a new one may start later.
    """
    pipeline = Pipeline()
    sequencing = pipeline.sequencings[0]
    pipeline.say(*(add_memory(f"kept {n}") for n in range(2)))
    asyncio.run(sequencing.write_control_record())
    pipeline.say(*(add_memory(f"decided again {n}") for n in range(3)))
    pipeline.project()
    pipeline.log.lose(0, 2)
    if not restarted:
        assert step(pipeline.projectors[0])
    asyncio.run(sequencing.start())
    asyncio.run(sequencing.step())
    for n in range(new):
        pipeline.say(add_memory(f"new {n}"))
    if restarted:
        pipeline.projectors = [Projector(pipeline.log, pipeline.store)]
    pipeline.project()
    assert len(pipeline.store.all_rows[0]) == 5 + new
    assert views(pipeline.store) == rebuilt(pipeline)


def test_guarantee_6_the_checkpoint_does_not_advance_when_the_store_was_lost() -> None:
    """Readers must not be told that a batch is applied if the store answered `behind`."""
    pipeline = Pipeline()
    pipeline.say(add_memory("one"))
    pipeline.project()
    vars(pipeline.store).update(vars(MemoryStore()))
    pipeline.say(add_memory("two"))
    assert step(pipeline.projectors[0]) == 1
    assert pipeline.projectors[0].checkpoint == Checkpoint(0, START)
    assert step(pipeline.projectors[0]) == 2
    assert pipeline.projectors[0].checkpoint == Checkpoint(2, Position(0, 2), digest_command("command-2"))


@pytest.mark.parametrize("when", [1, 2, 3])
def test_guarantee_6_a_prefetched_batch_is_applied_exactly_once_when_the_store_fails(
    when: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("mnemolog.projections.projector.BATCH", 3)
    pipeline = Pipeline()
    pipeline.say(*(add_memory(str(n)) for n in range(12)))
    failing = Failing(when)
    projector = Projector(pipeline.log, failing)
    for _ in range(when - 1):
        assert step(projector) == 3
    with pytest.raises(Unavailable):
        step(projector)
    while step(projector):
        pass
    assert views(failing) == rebuilt(pipeline)
    projector = Projector(pipeline.log, lost := MemoryStore())
    for _ in range(when):
        assert step(projector) == 3
    vars(lost).update(vars(MemoryStore()))
    while step(projector):
        pass
    assert views(lost) == rebuilt(pipeline)


def test_a_failed_step_leaves_no_read_of_the_log_running(monkeypatch: pytest.MonkeyPatch) -> None:
    """The caller may close the log as soon as the step has raised."""
    pipeline = Pipeline()
    pipeline.say(*(add_memory(str(n)) for n in range(6)))
    read_facts = pipeline.log.facts

    async def hang_after_first_batch(partition: int, offset: int, limit: int) -> Sequence[FactRecord]:
        if offset:
            await asyncio.Event().wait()
        return await read_facts(partition, offset, limit)

    async def fail() -> None:
        with pytest.raises(Unavailable):
            await Projector(pipeline.log, Failing(1), batch_size=3).step()
        assert asyncio.all_tasks() == {asyncio.current_task()}

    monkeypatch.setattr(pipeline.log, "facts", hang_after_first_batch)
    asyncio.run(fail())


def test_the_projector_does_not_hash_the_facts_that_it_reads() -> None:
    """No view needs a fact's link, and computing it would slow every write and every rebuild."""
    pipeline = Pipeline()
    pipeline.say(add_memory())
    with patch("mnemolog.domain.codec.link_of", return_value=b"") as link_of:
        assert step(Projector(pipeline.log, MemoryStore())) == 1
    link_of.assert_not_called()


def test_a_new_projector_resumes_from_the_stores_checkpoint() -> None:
    pipeline = Pipeline()
    pipeline.say(add_memory("one"), add_memory("two"))
    pipeline.project()
    pipeline.say(add_memory("three"))
    assert step(Projector(pipeline.log, pipeline.store)) == 1
    assert views(pipeline.store) == rebuilt(pipeline)


def test_guarantee_6_a_stale_second_projector_changes_nothing() -> None:
    pipeline = Pipeline()
    memory = pipeline.say(add_memory("one"))
    zombie = Projector(pipeline.log, pipeline.store)
    assert step(zombie) == 1
    pipeline.say(update_memory(memory, content="two"))
    pipeline.project()
    pipeline.say(delete_memory(memory))
    pipeline.project()
    while step(zombie):
        pass
    assert views(pipeline.store) == rebuilt(pipeline)
    assert zombie.checkpoint == pipeline.projectors[0].checkpoint


def test_every_change_moves_a_memory_to_the_end_of_the_change_index() -> None:
    """Searches cache an owner's texts and metadata, and reread only what changed after the last change they saw."""
    pipeline = Pipeline()
    first = pipeline.say(add_memory("one", metadata={"topic": "ui"}))
    pipeline.say(add_memory("two"))
    for change in ({"metadata": {"topic": "mail"}}, {"content": "three"}):
        pipeline.say(update_memory(first, **change))
        pipeline.project()
        row = pipeline.store.all_rows[0][keys.memory("acme", first)]
        index = keys.index("changed", "acme", row["agent"], row["invoker"])
        *_, (_, _, last) = asyncio.run(pipeline.store.page(0, index))
        assert last["id"] == first
        pipeline.say(add_memory("another"))


@pytest.mark.parametrize(("count", "backlogs"), [(2, [False]), (3, [False]), (7, [True, True, False])])
def test_a_projector_has_a_backlog_only_while_another_batch_is_waiting(count: int, backlogs: list[bool]) -> None:
    pipeline = Pipeline()
    pipeline.say(*(add_memory(str(n)) for n in range(count)))
    projector = Projector(pipeline.log, pipeline.store, batch_size=3)
    assert [projector.has_backlog for _ in iter(lambda: step(projector), 0)] == backlogs


@pytest.mark.parametrize(("known_markers", "ends"), [(0, [1, 3]), (2, [3])])
def test_guarantee_5_the_checkpoint_passes_markers_at_the_end_of_the_log(known_markers: int, ends: list[int]) -> None:
    """Readers may wait for the log's end. Markers that the log already knows about need no separate write."""
    pipeline = Pipeline(marker=lambda: 2)
    pipeline.say(add_memory())
    projector = Projector(pipeline.log, store := Watched(), pass_markers=lambda _, offset: offset + known_markers)
    assert [step(projector), step(projector)] == [1, 0]
    assert store.ends == ends

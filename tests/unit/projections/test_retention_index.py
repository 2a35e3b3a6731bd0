"""The retention index finds hidden records in every partition, and counts only what a sweep would erase."""

import asyncio

import pytest

from mnemolog.domain.values.times import DAY
from mnemolog.projections.retention_index import StoreRetentionIndex
from tests.support import sample_commands
from tests.support.pipeline import Pipeline

pytestmark = pytest.mark.unit


def list_due(pipeline, category, before):
    return asyncio.run(StoreRetentionIndex(pipeline.store).records(0, "acme", category, before, None, 100))


def test_guarantee_7_hidden_records_are_found_in_every_partition():
    pipeline = Pipeline(2)
    index = StoreRetentionIndex(pipeline.store, 2)
    spaces = {f"u{number}": pipeline.say(sample_commands.create_space(f"u{number}")) for number in range(8)}
    kept = spaces.pop("u0")
    pipeline.say(*(sample_commands.delete_space(space, user) for user, space in spaces.items()))
    foreign = pipeline.say(sample_commands.create_space(), tenant="bolt")
    pipeline.say(sample_commands.delete_space(foreign), tenant="bolt")
    pipeline.project()
    hidden = set(spaces.values())

    async def check():
        assert all([await index.count_hidden(partition) for partition in range(2)])
        assert {record.id for record in await index.all_hidden()} == {*hidden, foreign}
        assert {record.id for record in await index.hidden_of("acme")} == hidden
        for space in (*hidden, kept, foreign, "not an id"):
            assert bool(await index.row("acme", "space", space)) == (space == kept)

    asyncio.run(check())


@pytest.mark.parametrize(("user", "count"), [(None, 3), ("ann", 1), ("bob", 2), ("eve", 0)])
def test_memories_that_are_being_erased_are_subtracted_only_from_their_users_count(user, count):
    """Ann's first two memories are hidden, and her third was added after the erasure began."""
    pipeline = Pipeline(2)
    pipeline.say(*(sample_commands.add_memory(invoker=name) for name in ("ann", "bob") * 2))
    pipeline.say(sample_commands.erase_owner(invoker="ann"), sample_commands.add_memory(invoker="ann"))
    pipeline.project()

    index = StoreRetentionIndex(pipeline.store, 2)
    assert asyncio.run(index.count_older("acme", "memories", pipeline.now + 1, user)) == count


def test_a_record_is_due_only_if_it_was_created_before_the_cutoff():
    pipeline = Pipeline()
    memory = pipeline.say(sample_commands.add_memory())
    pipeline.project()

    assert list_due(pipeline, "memories", pipeline.now) == []
    assert [record.id for record in list_due(pipeline, "memories", pipeline.now + 1)] == [memory]


def test_a_hidden_record_is_listed_from_the_moment_that_it_was_hidden():
    pipeline = Pipeline()
    space = pipeline.say(sample_commands.create_space())
    pipeline.say(sample_commands.delete_space(space))
    pipeline.project()

    index = StoreRetentionIndex(pipeline.store)
    for until, expected in ((pipeline.now - 1, []), (pipeline.now, [space])):
        assert [record.id for record in asyncio.run(index.list_hidden(0, until, 0, 10))] == expected


def test_a_memory_that_is_being_erased_is_left_to_the_eraser():
    """The sweeper skips records without an id, so it writes no needless commands to the log."""
    pipeline = Pipeline()
    pipeline.say(sample_commands.add_memory(), sample_commands.erase_owner(invoker="ann"))
    later = pipeline.say(sample_commands.add_memory())
    pipeline.project()

    assert [record.id for record in list_due(pipeline, "memories", pipeline.now + 1)] == ["", later]


@pytest.mark.parametrize(("limit", "last"), [(45, 45), (99, 49)])
def test_a_sessions_due_events_are_listed_across_pages_up_to_the_limit(limit, last):
    """Shorter runs would leave more `Erased` facts in the log."""
    pipeline = Pipeline()
    pipeline.say(*[sample_commands.add_event(count=10)] * 5)
    pipeline.project()

    cutoff = pipeline.now + DAY
    first = min(list_due(pipeline, "events", cutoff), key=lambda record: record.sequence)
    index = StoreRetentionIndex(pipeline.store)
    following = asyncio.run(index.list_following(0, "acme", first, cutoff, limit))
    assert [record.sequence for record in following] == list(range(1, last + 1))

"""The retention index finds hidden records in every partition, and counts only what a sweep would erase."""

import asyncio

import pytest

from mnemolog.projections.retention_index import StoreRetentionIndex
from tests.support import sample_commands
from tests.support.pipeline import Pipeline

pytestmark = pytest.mark.unit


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
        for space in (*hidden, kept, foreign):
            assert await index.is_pending("acme", "space", space) == (space in hidden)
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

"""A sweep does no further work for the records that it leaves to the eraser."""

import asyncio

import pytest

from mnemolog.projections.retention_index import StoreRetentionIndex
from tests.support.pipeline import Pipeline
from tests.support.sample_commands import add_memory, erase_owner

pytestmark = pytest.mark.unit


def test_a_memory_that_is_being_erased_is_not_listed_as_shared():
    """For each page with a shared memory, the sweeper reads all messages of all users under a legal hold."""
    pipeline = Pipeline()
    pipeline.say(add_memory(), erase_owner())
    pipeline.project()

    index = StoreRetentionIndex(pipeline.store)
    (skipped,) = asyncio.run(index.records(0, "acme", "memories", pipeline.now + 1, None, 100))
    assert (skipped.id, skipped.is_shared) == ("", False)

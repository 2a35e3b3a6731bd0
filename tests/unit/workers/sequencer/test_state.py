"""The state's caches never change an answer, whether they are filled, evicted or outdated by a save."""

from dataclasses import replace
from unittest.mock import Mock

import pytest

from mnemolog.domain.aggregates.state import Owned
from mnemolog.domain.values.ids import slot_in
from mnemolog.domain.values.streams import stream
from mnemolog.workers.sequencer import state as state_module
from mnemolog.workers.sequencer.state import State, empty_delta
from tests.support import sample_commands
from tests.support.pipeline import Pipeline

pytestmark = pytest.mark.unit


@pytest.mark.parametrize("cache_size", [1, 1_000])
def test_guarantee_7_a_save_does_not_bring_back_the_prefetched_rows_of_an_erased_memory(monkeypatch, cache_size):
    for name in ("_HOT_STREAMS", "_CACHED_HASHES"):
        monkeypatch.setattr(state_module, name, cache_size)
    pipeline = Pipeline()
    state = pipeline.sequencings[0].state
    memories = [pipeline.say(sample_commands.add_memory()) for _ in range(2)]
    names = [stream("acme", "memory", memory) for memory in memories]
    state.save()

    pipeline.say(sample_commands.delete_memory(memories[0]))
    state.save()

    def describe(reader):
        acceptances = reader.list_acceptances(slot_in(memories[0]), "command-1")
        assert acceptances
        return acceptances, [(reader.stream(name), reader.list_facts(name, None, 9)) for name in names]

    assert describe(state) == describe(State(pipeline.snapshots[0]))
    assert not state.list_facts(names[0], None, 9)


def test_guarantee_7_a_row_that_is_listed_again_after_a_save_is_not_skipped_as_erased():
    """A row keeps the ordinal of its first fact, so it can reappear before the owner's other rows."""
    state = Pipeline().fresh_state()
    first, second = (Owned(ordinal, f"acme/memory/m{ordinal}", "") for ordinal in range(2))

    def list_after(changes):
        state.apply(replace(empty_delta(), owned={(b"owner", ordinal): row for ordinal, row in changes.items()}))
        rows = state.list_owned(b"owner", 9)
        state.save()
        return rows

    assert list_after({0: first}) == [first]
    assert list_after({0: None}) == []
    assert list_after({0: first}) == [first]
    assert list_after({1: second}) == [first, second]


def test_the_memories_of_an_erased_owner_are_loaded_in_one_read(monkeypatch):
    pipeline = Pipeline()
    names = [stream("acme", "memory", pipeline.say(sample_commands.add_memory())) for _ in range(3)]
    pipeline.say(sample_commands.add_message("not a memory"))
    owner = pipeline.say(sample_commands.erase_owner())
    pipeline.sequencings[0].save()
    load_streams = Mock(wraps=pipeline.snapshots[0].load_streams)
    monkeypatch.setattr(pipeline.snapshots[0], "load_streams", load_streams)

    pipeline.say(sample_commands.erase_range("owner", owner))

    load_streams.assert_called_once_with(names)

"""Folding a command's facts in runs gives the same state as folding them one by one, as a replay does."""

import pytest

from mnemolog.domain.fold import evolve, split_runs
from mnemolog.workers.sequencer.state import State
from tests.support import sample_commands
from tests.support.doubles.snapshot import MemorySnapshot
from tests.support.given import KEY, given

pytestmark = pytest.mark.unit


def test_runs_and_single_facts_give_the_same_state():
    story, state, lengths = given(), State(MemorySnapshot(KEY)), []
    for command in (
        sample_commands.add_event(count=3),
        sample_commands.add_messages("Hi", "Hello", "Bye", "See you"),
        sample_commands.add_event(count=2),
        sample_commands.add_memory(),
    ):
        for run in split_runs([fact for fact, _ in story.when(command).result]):
            state.apply(evolve(state, *run))
            lengths.append(len(run))
        assert state._new == story.state._new
    assert [length for length in lengths if length > 1] == [3, 4, 2]

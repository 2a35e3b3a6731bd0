"""Views rebuilt from the compacted log equal the live views after every step of a long erasure."""

import asyncio

import pytest

from mnemolog.domain.values.streams import own_id
from mnemolog.projections.projector import Projector
from mnemolog.workers.retention import eraser
from tests.support import sample_commands as commands
from tests.support.doubles.store import MemoryStore
from tests.support.pipeline import Pipeline

pytestmark = pytest.mark.unit


def start_session_erasure(pipeline):
    session = own_id(pipeline.decide(commands.add_event(count=200), "acme").facts[-1].stream)
    pipeline.say(commands.add_event(count=200), commands.add_event(count=110), commands.erase("session", session))


def start_space_erasure(pipeline):
    space = pipeline.say(commands.create_space())
    for _ in range(3):
        session = pipeline.say(commands.create_session(space))
        pipeline.say(commands.append_events(space, session, commands.event()))
    pipeline.say(commands.erase("space", space))


def start_owner_erasure(pipeline):
    pipeline.say(*[commands.add_memory("likes tea"), commands.add_message("hello")] * 3, commands.erase_owner())


def rebuild_views(pipeline):
    pipeline.log.compact(0)
    store = MemoryStore()
    projector = Projector(pipeline.log, store, 0)
    while asyncio.run(projector.step()):
        pass
    return store


@pytest.mark.parametrize("start_erasure", [start_session_erasure, start_space_erasure, start_owner_erasure])
def test_guarantee_6_rebuilt_views_equal_the_live_views_in_the_middle_of_an_erasure(start_erasure):
    pipeline = Pipeline()
    (sequencer,) = pipeline.sequencings
    start_erasure(pipeline)

    steps = 0
    while True:
        pipeline.project()
        rebuilt = rebuild_views(pipeline)
        assert (rebuilt.all_rows, rebuilt.all_places) == (pipeline.store.all_rows, pipeline.store.all_places), steps
        if not (proposed := eraser.proposals(sequencer.state, bytes)):
            break
        asyncio.run(pipeline.log.append(0, proposed))
        asyncio.run(sequencer.step())
        steps += 1
    assert steps, "the erasure must take more than one command"

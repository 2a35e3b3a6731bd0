"""`audit verify` reports data left behind by a finished erasure, even if its command cannot be decided again."""

from __future__ import annotations

import asyncio

import pytest

from mnemolog.audit.verification.partition import Check, verify_partition
from mnemolog.audit.verification.rederivation import candidates
from mnemolog.domain.values.rules import Rules
from mnemolog.projections.projector import project
from mnemolog.workers.sequencer.loop import SequencerLoop
from tests.support.doubles.snapshot import MemorySnapshot
from tests.support.given import KEY
from tests.support.pipeline import Pipeline
from tests.support.sample_commands import (
    add_memory,
    add_messages,
    create_session,
    create_space,
    erase,
    erase_owner,
    erase_range,
)

pytestmark = pytest.mark.unit


def verify(pipeline):
    check = Check(1, pipeline.fresh_state, project, candidates(Rules()))
    return asyncio.run(verify_partition(pipeline.log, 0, check))[0].found.said


def forget_ann(pipeline):
    erasure = pipeline.say(erase_owner())
    while pipeline.sequencings[0].state.erasing:
        pipeline.say(erase_range("owner", erasure))
    return erasure


def overlook(pipeline, command):
    """Decide a command, but make the sequencer forget who owns its records."""
    state = pipeline.sequencings[0].state
    state.save()
    identifier = pipeline.say(command)
    state._new.owned.clear()
    state._new_owned.clear()
    return identifier


@pytest.mark.parametrize("evidence", ["command", "fact"])
def test_guarantee_7_data_missed_by_an_owners_erasure_is_reported_until_it_is_erased(evidence, monkeypatch):
    """The owner is identified by its first fact or, after compaction, by the erase command."""
    monkeypatch.setattr("tests.support.doubles.log._forgotten", lambda commands, _: commands)  # as on Kafka
    pipeline = Pipeline()
    pipeline.say(add_memory("first"))
    overlook(pipeline, add_messages("my diagnosis", "part two"))
    erasure = forget_ann(pipeline)
    pipeline.say(add_memory("written since"), add_memory("not hers", invoker="bob"))
    if evidence == "command":
        pipeline.log.compact(0, nulls=True)
    pipeline.log.expire(0, 1 if evidence == "command" else pipeline.sequencings[0].state.position.offset)
    (text,) = verify(pipeline)
    assert text.startswith(f"the erasure of acme/owner/{erasure} is finished, but has left 2 of its records")
    assert "ann" not in text

    pipeline.sequencings[0] = SequencerLoop(pipeline.log, lambda: MemorySnapshot(KEY), Rules())
    asyncio.run(pipeline.sequencings[0].start())
    forget_ann(pipeline)
    assert verify(pipeline) == []


def test_guarantee_7_a_session_missed_by_a_spaces_erasure_is_reported():
    """Simulate a sequencer that wrongly treats the space as empty."""
    pipeline = Pipeline()
    space = pipeline.say(create_space())
    session = overlook(pipeline, create_session(space))
    pipeline.say(erase("space", space))
    pipeline.log.compact(0)
    pipeline.log.expire(0, 1)
    assert verify(pipeline) == [
        (
            f"the erasure of acme/space/{space} is finished, but has left 1 of its records behind, "
            f"starting in acme/session/{session}"
        )
    ]

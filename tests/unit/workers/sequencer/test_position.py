"""Each command is admitted once and in order, even if the log repeats or skips records."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable

import pytest

from mnemolog.domain.values.errors import Corrupt
from mnemolog.domain.values.records import CommandRecord, Position
from mnemolog.workers.sequencer.position import CommandIntake
from tests.support.pipeline import Pipeline
from tests.support.sample_commands import add_memory

pytestmark = pytest.mark.unit


def records(*offsets: int) -> list[CommandRecord]:
    return [CommandRecord("0", {}, None, offset) for offset in offsets]


def offsets(taken: Iterable[CommandRecord] | None) -> list[int] | None:
    """Return the records' offsets, or None if the log must be read again."""
    return None if taken is None else [record.offset for record in taken]


def test_guarantee_2_new_records_are_admitted_and_duplicates_are_dropped() -> None:
    """A record below the position is already decided."""
    intake = CommandIntake()
    assert offsets(intake.admit(0, 0, records(0, 1))) == [0, 1]
    assert offsets(intake.admit(2, 0, records(0, 1, 2, 3))) == [2, 3]
    assert offsets(intake.admit(4, 0, records(2, 3))) == []
    assert offsets(intake.admit(4, 0, records(4, 4, 3, 5))) == [4, 5]
    assert intake.holes == 0


def test_guarantee_2_a_gap_before_a_record_causes_one_reread() -> None:
    """If the second read fills the gap, no hole is counted."""
    intake = CommandIntake()
    assert intake.admit(3, 0, records(5)) is None
    assert offsets(intake.admit(3, 0, records(3, 4, 5))) == [3, 4, 5]
    assert intake.holes == 0


def test_offset_gaps_are_counted_only_after_a_reread_confirms_them() -> None:
    """Only two reads that begin with the same record prove that offsets 3 and 4 are empty."""
    intake = CommandIntake()
    assert intake.admit(3, 0, records(9)) is None
    assert intake.admit(3, 0, records(5, 6)) is None
    assert intake.holes == 0
    assert offsets(intake.admit(3, 0, records(5, 6))) == [5, 6]
    assert intake.holes == 2


def test_guarantee_2_each_offset_gap_is_reread_separately_and_counted() -> None:
    """The records before a hole are admitted at once. The holes are at offsets 2, 3 and 6."""
    intake = CommandIntake()
    assert offsets(intake.admit(0, 0, records(0, 1, 4, 5, 7))) == [0, 1]
    assert intake.admit(2, 0, records(4, 5, 7)) is None
    assert offsets(intake.admit(2, 0, records(4, 5, 7))) == [4, 5]
    assert intake.admit(6, 0, records(7)) is None
    assert offsets(intake.admit(6, 0, records(7))) == [7]
    assert intake.holes == 3


def test_guarantee_9_deleted_unread_commands_stop_the_partition() -> None:
    """Every attempt raises an error that names the start of the log and the position."""
    intake = CommandIntake()
    for _ in range(2):
        with pytest.raises(
            Corrupt, match=r"starts at offset 8, but the next command to process is at 3.*MNEMOLOG_ACCEPT_LOST_COMMANDS"
        ):
            intake.admit(3, 8, records(8))
    assert intake.holes == 0


def test_deleting_records_up_to_the_current_position_loses_no_command() -> None:
    """The log may start at the position, or before it."""
    assert offsets(CommandIntake().admit(8, 8, records(8))) == [8]
    assert offsets(CommandIntake().admit(8, 7, records(7, 8))) == [8]


def test_transaction_markers_do_not_cause_commands_to_be_skipped() -> None:
    """Two markers follow each command, so the commands are at offsets 0, 3, 6 and 9."""
    pipeline = Pipeline(marker=lambda: 2)
    for n in range(4):
        pipeline.say(add_memory(f"text {n}"))
    sequencing = pipeline.sequencings[0]
    assert [record.headers["command"] for record in pipeline.facts()] == [f"command-{n}" for n in range(1, 5)]
    assert sequencing.state.position == Position(0, 10)
    assert sequencing._intake.holes == 6


def test_guarantee_9_the_sequencer_stops_if_unread_commands_were_deleted() -> None:
    """No command after the loss is decided, and the position stays."""
    pipeline = Pipeline()
    pipeline.say(add_memory())
    asyncio.run(pipeline.log.append(0, [pipeline.record(add_memory()) for _ in range(3)]))
    pipeline.log.expire(0, 3)
    with pytest.raises(Corrupt, match="unread commands have been deleted"):
        asyncio.run(pipeline.sequencings[0].step())
    assert pipeline.sequencings[0].state.position == Position(0, 1)
    assert len(pipeline.facts()) == 1

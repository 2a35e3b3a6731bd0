"""A process's metrics: what is counted, that labels come from fixed sets, and the state of partitions."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Sequence
from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from mnemolog.domain.codec import Envelope, encode_command
from mnemolog.domain.routing import slot_of_command
from mnemolog.domain.values.errors import Unavailable
from mnemolog.domain.values.ids import make_id
from mnemolog.domain.values.records import CommandRecord, Transaction
from mnemolog.domain.values.rules import Rules
from mnemolog.domain.values.schema import Command
from mnemolog.monitoring.metrics import Metrics, kind_of
from mnemolog.monitoring.partitions import LocalRole, PartitionHealth, page
from mnemolog.workers.sequencer.decide_batch import Sequencer
from mnemolog.workers.sequencer.state import State
from tests.support import sample_commands
from tests.support.doubles.snapshot import MemorySnapshot

pytestmark = pytest.mark.unit


def record(command: Command, offset: int) -> CommandRecord:
    slot = slot_of_command("acme", "id", command) or 0
    sound = encode_command(Envelope(f"id-{offset}", "acme", "agent/x", slot, bytes([offset] * 32), command))
    return CommandRecord(sound.key, sound.headers, sound.value, offset, 1_795_000_000_000_000 + offset)


def batch() -> tuple[list[CommandRecord], Transaction]:
    """Return decided commands: accepted, repeated, rejected, and unreadable with or without an id."""
    gone = make_id(1_795_000_000_000_000, 7, bytes(32), 0)
    sound = record(sample_commands.add_memory(), 0)
    records = [
        sound,
        CommandRecord(sound.key, sound.headers, sound.value, 1, sound.time + 1),
        record(sample_commands.delete_memory(gone), 2),
        CommandRecord(sound.key, {**sound.headers, "ce_id": "named"}, b"{", 3),
        CommandRecord("", {}, b"\xff", 4),
        CommandRecord(sound.key, {**sound.headers, "ce_id": "other", "ce_type": "what a stranger wrote"}, b"{}", 5),
    ]
    return records, Sequencer(State(MemorySnapshot(bytes(32))), Rules()).sequence(records)


def shown(metrics: Metrics, roles: Sequence[LocalRole] = ()) -> str:
    """Return the metrics page."""
    return asyncio.run(page(metrics, roles)).decode()


def test_commands_are_counted_by_kind_and_outcome() -> None:
    metrics = Metrics()
    metrics.record_commit(*batch(), 0.002)
    lines = shown(metrics).splitlines()
    assert 'mnemolog_commands_total{kind="memory.add-memory.v1",result="accepted"} 1.0' in lines
    assert 'mnemolog_commands_total{kind="memory.add-memory.v1",result="repeated"} 1.0' in lines
    assert 'mnemolog_commands_total{kind="memory.add-memory.v1",result="rejected"} 1.0' in lines
    assert 'mnemolog_commands_total{kind="memory.delete-memory.v1",result="rejected"} 1.0' in lines
    assert 'mnemolog_commands_total{kind="unknown",result="rejected"} 1.0' in lines
    assert 'mnemolog_rejections_total{kind="memory.delete-memory.v1",reason="not-found"} 1.0' in lines
    assert 'mnemolog_rejections_total{kind="unknown",reason="malformed"} 1.0' in lines
    assert "mnemolog_dead_letters_total 3.0" in lines
    assert "mnemolog_facts_total 1.0" in lines
    assert "mnemolog_transaction_seconds_count 1.0" in lines


def test_a_version_conflict_from_the_inbox_is_a_dead_letter_that_raises_no_alert() -> None:
    commands = [sample_commands.put_memory("home"), sample_commands.put_memory("home", "Oslo", expected=7)]
    records = [record(command, offset) for offset, command in enumerate(commands)]
    records = [replace(one, headers={**one.headers, "inbox": f"0@{one.offset}"}) for one in records]
    transaction = Sequencer(State(MemorySnapshot(bytes(32))), Rules()).sequence(records)
    assert [letter.reason.partition(":")[0] for letter in transaction.dead_letters] == ["version-mismatch"]

    metrics = Metrics()
    metrics.record_commit(records, transaction, 0.002)
    assert "mnemolog_dead_letters_total 0.0" in shown(metrics).splitlines()


@given(st.text())
def test_an_unknown_command_type_never_becomes_a_label(kind: str) -> None:
    assert re.fullmatch(r"[a-z-]+\.[a-z-]+\.v[0-9]+|unknown", kind_of(CommandRecord("", {"ce_type": kind}, None)))


def test_metrics_show_the_state_and_lag_of_each_partition() -> None:

    async def end(partition: int) -> int:
        if partition == 2:
            message = "Kafka is away"
            raise Unavailable(message)
        return 12

    works, waits, silent = PartitionHealth(0, erasing=3), PartitionHealth(1), PartitionHealth(2)
    works.report_caught_up()
    works.report_progress(10)
    waits.report_blocked("Redis is away")
    silent.report_progress(4)
    text = shown(Metrics(), [LocalRole("projector", [works, waits, silent], end)])
    assert 'mnemolog_partitions{role="projector"} 3.0' in text
    assert 'mnemolog_partition_works{partition="0",role="projector"} 1.0' in text
    assert 'mnemolog_partition_works{partition="1",role="projector"} 0.0' in text
    assert 'mnemolog_gap_records{partition="0",role="projector"} 2.0' in text
    assert 'mnemolog_gap_records{partition="2"' not in text
    lag = re.search(r'mnemolog_lag_seconds\{partition="0",role="projector"\} (\S+)', text)[1]
    assert 0 <= float(lag) <= works.behind
    assert 'mnemolog_lag_seconds{partition="1"' not in text
    assert 'mnemolog_erased_not_gone{place="erasing"} 3.0' in text


def test_lag_is_the_age_of_the_newest_processed_record(monkeypatch: pytest.MonkeyPatch) -> None:
    """Lag is zero at the end of the topic, and grows while no worker runs."""
    assert PartitionHealth(0).behind is None
    condition = PartitionHealth(0)
    monkeypatch.setattr("time.time", lambda: 1_000.0)
    condition.report_caught_up()
    monkeypatch.setattr("time.time", lambda: 1_005.0)
    assert condition.behind == 5.0
    condition.report_caught_up(newest=400_000_000)
    assert condition.behind == 605.0
    condition.report_caught_up(newest=2_000_000_000)  # another machine's clock is ahead
    assert condition.behind == 0.0

"""Tests for the decoder used by third-party projections, on the bytes that a sequencer sends to Kafka."""

import runpy
from contextlib import closing
from pathlib import Path
from unittest.mock import Mock

import pytest

from mnemolog.consumers import EventWithdrawn, Malformed, MessageAdded, SessionCreated, Tombstone, decode_record
from mnemolog.domain.values.topics import FACTS
from mnemolog.workers.log.kafka.records import group_by_topic
from tests.support import sample_commands
from tests.support.partition import Partition

pytestmark = pytest.mark.unit


def decode_all(transaction):
    return [decode_record(*record) for record in group_by_topic(transaction)[FACTS]]


def test_an_erasure_record_uses_the_same_ids_and_keys_as_the_original_changes():
    partition = Partition()
    _, second = decode_all(partition.run(sample_commands.add_message(), sample_commands.add_message()))
    assert isinstance(second.payload, MessageAdded)
    assert (second.tenant, second.version) == ("acme", 2)
    erasure, tombstone = decode_all(partition.run(sample_commands.delete_message(second.id)))
    assert (erasure.ids, erasure.keys, tombstone) == ((second.id,), (second.key,), Tombstone(second.key))
    assert decode_all(partition.sequencer.make_control_transaction()) == [None]


def test_the_decoder_passes_through_unknown_fact_types_and_rejects_foreign_records():
    ((key, value, headers),) = group_by_topic(Partition().run(sample_commands.add_memory("tea")))[FACTS]
    change = decode_record(key, value, dict(headers) | {"ce_type": "memory.pinned.v1"})
    assert (change.payload, change.fields["content"]) == (None, "tea")
    with pytest.raises(Malformed, match="cannot decode this"):
        decode_record(key, value, None)


@pytest.mark.parametrize("key", [b"ann@example.org", "position", b"\xff", None])
def test_a_record_that_is_not_a_fact_is_skipped(key):
    assert decode_record(key, b'{"specversion": "1.0"}', [("ce_id", b"\xff")]) is None


def test_the_faust_example_applies_withdrawals(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("MNEMOLOG_KAFKA", "localhost:1")
    monkeypatch.setattr("mnemolog.faust_app.create_app", lambda *_, **__: (Mock(), None))
    example = runpy.run_path(str(Path(__file__).parents[2] / "examples" / "faust_projection.py"))
    partition = Partition()

    def apply(command):
        changes = decode_all(partition.run(command))
        for change in changes:
            example["copy_event"](change)
        return changes, example["database"].execute("SELECT type, current FROM events").fetchall()

    with closing(example["database"]):
        changes, _ = apply(sample_commands.add_event())
        (opened,) = (change for change in changes if isinstance(change.payload, SessionCreated))
        ids = opened.payload.space, opened.id
        assert apply(sample_commands.update_events(*ids, sample_commands.change(0, type="paid")))[1] == [("paid", 1)]

        (change,), rows = apply(sample_commands.update_events(*ids, sample_commands.withdraw_event(0, "undo-1")))
        assert (change.id, change.payload) == (f"{opened.id}/0", EventWithdrawn(withdrawn=True, undo="undo-1"))
        assert rows == [("paid", 0)]
        reinstatement = sample_commands.withdraw_event(0, "undo-2", withdrawn=False)
        assert apply(sample_commands.update_events(*ids, reinstatement))[1] == [("paid", 1)]
        assert apply(sample_commands.delete_event(*ids, 0))[1] == []

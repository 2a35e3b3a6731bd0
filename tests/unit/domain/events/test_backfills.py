"""When to warn that an event's `time` attribute is not stored."""

import pytest

from mnemolog.domain.events.backfills import BackfillWarnings, is_undated_backfill
from mnemolog.domain.events.cloud_event import read_data
from mnemolog.domain.values.times import from_text

pytestmark = pytest.mark.unit
ARRIVAL = from_text("2026-03-01T12:00:00Z")
OLD = "2026-03-01T10:59:59Z"
QUESTION = {"role": "user", "text": "Hi.", "created": OLD}


@pytest.mark.parametrize(
    ("time", "is_old"),
    [
        (OLD, True),
        ("2026-03-01t10:00:00.123456789z", True),
        ("2026-03-01T12:00:00+02:00", True),
        ("2026-03-01T11:00:00Z", False),
        ("2026-03-01T04:00:00-08:00", False),
        ("yesterday", False),
        (17, False),
    ],
)
def test_an_event_counts_as_a_backfill_after_an_hour(time, is_old):
    assert is_undated_backfill(time, read_data("memories.add.v1", {"user": "ann", "text": "Hi."}), ARRIVAL) is is_old


@pytest.mark.parametrize(
    ("event_type", "data", "is_undated"),
    [
        ("events.add.v1", {"session": "s", "type": "handoff"}, True),
        ("conversations.add.v1", {"conversation": "c", "messages": [QUESTION]}, False),
        (
            "conversations.add.v1",
            {"conversation": "c", "messages": [QUESTION, {"role": "assistant", "text": "Hi."}]},
            True,
        ),
    ],
)
def test_a_backfill_is_flagged_as_undated_if_any_part_lacks_a_date(event_type, data, is_undated):
    assert is_undated_backfill(OLD, read_data(event_type, {"user": "ann", **data}), ARRIVAL) is is_undated


def test_many_different_sources_do_not_flood_the_log_with_warnings():
    warnings = BackfillWarnings()
    assert sum(bool(warnings.take("acme", f"agent/{number // 2}")) for number in range(1_000)) == 100

"""An undo's `until` includes a whole day only if it names no time."""

import pytest

from mnemolog.domain.values.times import DAY, from_text
from mnemolog.service.corrections.undo_selection import parse_period

pytestmark = pytest.mark.unit


@pytest.mark.parametrize(
    ("until", "length"),
    [
        ("2026-12-18", DAY),
        ("20261218", DAY),
        ("2026-12-18T14:30:00Z", 1),
        ("20261218T143000Z", 1),
        ("2026-12-18T14", 1),
        ("2026-12-18T1430+0100", 1),
    ],
)
def test_only_a_bare_date_extends_to_the_end_of_its_day(until, length):
    assert parse_period(None, until).stop == from_text(until) + length

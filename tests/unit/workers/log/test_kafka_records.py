"""Records that another program has written to Kafka are never mistaken for ours."""

from types import SimpleNamespace

import pytest

from mnemolog.domain.values.errors import Corrupt
from mnemolog.domain.values.records import UNREADABLE_HEADER, DeadLetter, OutcomeRecord
from mnemolog.workers.log.kafka.records import decode_dead_letter, fact_of, outcome_of

pytestmark = pytest.mark.unit


@pytest.mark.parametrize(
    ("key", "headers"), [(b"\xff", []), (b"a", [("chain", b"\xff")]), (b"a", [(UNREADABLE_HEADER, b"")])]
)
def test_a_fact_whose_key_or_headers_are_not_utf8_is_corrupt(key, headers):
    with pytest.raises(Corrupt, match="offset 7 was not written by a sequencer"):
        fact_of(SimpleNamespace(key=key, headers=headers, value=b"{}", offset=7))


@pytest.mark.parametrize(
    ("key", "value", "letter"),
    [
        (b"a", b'{"reason":"why"}', DeadLetter("a", "why")),
        (None, b'{"reason":"why"}', None),
        (b"\xff", b'{"reason":"why"}', None),
        (b"a", b'{"reason":1}', None),
        (b"a", b"[]", None),
        (b"a", None, None),
    ],
)
def test_a_dead_letter_needs_a_key_and_a_reason(key, value, letter):
    assert decode_dead_letter(SimpleNamespace(key=key, value=value)) == letter


@pytest.mark.parametrize(
    ("key", "value", "outcome"), [(b"c-1", b"{}", OutcomeRecord("c-1", b"{}")), (None, None, OutcomeRecord("", b""))]
)
def test_an_outcome_may_lack_its_key_and_value(key, value, outcome):
    assert outcome_of(SimpleNamespace(key=key, value=value, offset=7)) == (7, outcome)

"""JSON is stored verbatim, compared canonically, and rejected if it could not be written again."""

from __future__ import annotations

from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from mnemolog.domain.codec import Envelope, decode_command, encode_command
from mnemolog.domain.integrity.canonical_json import (
    NESTING_LIMIT,
    canonical,
    dumps,
    dumps_fast,
    loads,
    reread,
    text,
)
from tests.support.effort import scale_examples
from tests.support.sample_commands import add_memory

pytestmark = pytest.mark.unit

TEXT = st.text(st.characters(exclude_categories=["Cs"]))
WHOLE = st.integers(-(10**30), 10**30)
NUMBERS = WHOLE | st.floats(allow_nan=False, allow_infinity=False)


def _nested(leaves: st.SearchStrategy[Any]) -> st.SearchStrategy[Any]:
    return st.recursive(leaves, lambda inner: st.lists(inner) | st.dictionaries(TEXT, inner), max_leaves=20)


VALUES = _nested(st.none() | st.booleans() | NUMBERS | TEXT)
PLAIN = _nested(st.none() | st.booleans() | WHOLE | TEXT)


@given(value=VALUES)
@settings(deadline=None, print_blob=True)
def test_values_round_trip_in_both_encodings(value: Any) -> None:
    assert loads(dumps(value)) == value
    assert dumps(loads(dumps(value))) == dumps(value)
    assert canonical(loads(canonical(value))) == canonical(value)
    assert text(value).encode() == dumps(value)


@given(value=PLAIN)
@settings(max_examples=scale_examples(200), deadline=None, print_blob=True)
def test_both_encoders_give_the_same_bytes_for_values_without_fractions(value: Any) -> None:
    assert dumps_fast(value) == dumps(value)


def test_neither_encoder_writes_a_lone_surrogate() -> None:
    for encode in (dumps_fast, dumps):
        with pytest.raises(ValueError, match="surrogate"):
            encode({"ce_id": "\ud800"})


@given(fields=st.dictionaries(TEXT, VALUES, min_size=2), data=st.data())
@settings(max_examples=scale_examples(50), deadline=None, print_blob=True)
def test_key_order_is_preserved_but_ignored_in_comparisons(fields: dict[str, Any], data: st.DataObject) -> None:
    other = {key: fields[key] for key in data.draw(st.permutations(list(fields)))}
    assert canonical(other) == canonical(fields)
    assert list(loads(dumps(other))) == list(other)


def test_json_is_compact_unescaped_and_sorted_by_code_point() -> None:
    assert dumps({"b": "é\u2028", "a": [1, None]}) == '{"b":"é\u2028","a":[1,null]}'.encode()
    assert canonical({"é": 1, "z": {"b": 1, "a": 2}, "Z": 1}) == '{"Z":1,"z":{"a":2,"b":1},"é":1}'.encode()


@pytest.mark.parametrize(
    "raw",
    [
        b"", b"{", b"nul", b"NaN", b"[Infinity]", b"-Infinity", b"1e999", b'"\\ud800"', b'{"\\udc00":1}', b'"\xff"',
        b"\xef\xbb\xbf{}", b"{} {}", b"'x'", b"[1,]", b"1" * 5_000,
    ],
    ids=repr,
)  # fmt: skip
def test_guarantee_10_json_that_cannot_round_trip_is_rejected(raw: bytes) -> None:
    with pytest.raises(ValueError, match=r"\w"):
        loads(raw)


@pytest.mark.parametrize(("opening", "closing"), [("[", "]"), ('{"a":', "}")])
def test_guarantee_10_nesting_has_a_fixed_limit(opening: str, closing: str) -> None:
    """The nesting limit is the same for every interpreter and caller, which keeps decisions deterministic."""

    def nested(levels: int) -> str:
        return opening * levels + "1" + closing * levels

    assert loads(nested(NESTING_LIMIT)) is not None
    for levels in (NESTING_LIMIT + 1, 5_000, 200_000):
        with pytest.raises(ValueError, match="nested more than"):
            loads(nested(levels))
    assert len(loads("[" + "[]," * 999 + "[]]")) == 1_000


def test_malformed_headers_are_read_without_validation() -> None:
    """Malformed headers are for the audit to report, so reading them must not fail."""
    assert reread('{"stream":"s","ce_id":"\\ud800"}') == {"stream": "s", "ce_id": "\ud800"}
    with pytest.raises(ValueError, match="Expecting"):
        reread("{")


def test_the_deepest_allowed_metadata_survives_a_command_round_trip() -> None:
    metadata = loads('{"a":' * (NESTING_LIMIT - 3) + "1" + "}" * (NESTING_LIMIT - 3))
    envelope = Envelope("c", "acme", "client/sb", 1, bytes(32), add_memory(metadata=metadata))
    assert decode_command(encode_command(envelope)) == envelope

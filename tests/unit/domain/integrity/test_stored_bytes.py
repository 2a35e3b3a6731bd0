"""Stored bytes are those of Python's `json` module, whatever version of msgspec is installed.

Run this file with a new version of msgspec before you allow it in `pyproject.toml`.
"""

from __future__ import annotations

import json
from random import Random

import pytest

from mnemolog.domain import codec
from mnemolog.domain.aggregates.state import DecisionContext, Draft
from mnemolog.domain.catalogue import COMMANDS, FACTS
from mnemolog.domain.integrity import canonical_json
from mnemolog.domain.values.records import START
from mnemolog.domain.values.rules import Rules
from mnemolog.domain.values.schema import dump_given, share_given
from tests.support.effort import scale_examples
from tests.support.random_models import FLOATS, make_float, make_integer, make_value

pytestmark = pytest.mark.unit


def encode(value, *, sort_keys=False):
    return json.dumps(value, ensure_ascii=False, separators=(",", ":"), sort_keys=sort_keys).encode()


def test_guarantee_7_every_fact_type_is_sealed_with_the_bytes_of_earlier_releases():
    context = DecisionContext("command", "acme", "actor", 1, bytes(32), None, 0, Rules())
    place = {"time": 1, "version": 0, "ordinal": 0, "index": 0, "count": 1, "before": b"", "source": START, "trace": ""}
    for name, kind in FACTS.items():
        random = Random(name)
        for _ in range(scale_examples(30)):
            payload = make_value(kind, random)
            fact, record = codec.seal(Draft("acme/memory/id", "id", payload, None), context, **place)
            body = payload.model_dump(exclude_unset=True)
            assert record.value == encode({"salt": fact.salt.hex(), "digest": None, "body": body}), name


def test_sharing_a_facts_fields_gives_the_same_json_as_copying_them():
    for name, kind in FACTS.items():
        random = Random(name)
        for payload in (make_value(kind, random) for _ in range(10)):
            assert encode(share_given(payload), sort_keys=True) == encode(dump_given(payload), sort_keys=True), name


def test_guarantee_3_every_part_has_the_digest_of_earlier_releases():
    for name, kind in COMMANDS.items():
        random = Random(name)
        for _ in range(scale_examples(20)):
            for part in make_value(kind, random).parts:
                assert codec.canonical_part(part) == encode(part.model_dump(exclude_unset=True), sort_keys=True), name


def test_numbers_are_written_and_read_like_python_does_in_every_position():
    random = Random(0)
    numbers = [make(random) for make in (make_float, make_integer) for _ in range(scale_examples(1_000))]
    for number in [*FLOATS, *numbers]:
        for value in (number, [number], [number, ""], {"b": number, "a": ""}):
            raw = encode(value)
            assert canonical_json.dumps_parsed(value) == raw
            assert canonical_json.dumps_parsed(value, sort_keys=True) == encode(value, sort_keys=True)
            assert repr(canonical_json.loads(raw)) == repr(canonical_json.reread(raw)) == repr(value)


@pytest.mark.parametrize(
    "text", ["-0", "-0.0", "1E2", "1e-400", "0." + "1" * 400, "9007199254740993.0", '{"a":1,"b":2,"a":3}', '"\\u00e9"']
)
def test_json_that_we_would_not_write_is_read_like_python_does(text):
    assert repr(canonical_json.loads(text)) == repr(json.loads(text))


def test_every_character_is_escaped_and_sorted_like_python_does():
    text = "".join(map(chr, [*range(0xD800), *range(0xE000, 0x110000)]))
    value = dict.fromkeys(text[::-4099], "") | {"text": text}
    assert canonical_json.dumps_fast(value) == encode(value)
    assert canonical_json.dumps_parsed(value, sort_keys=True) == encode(value, sort_keys=True)

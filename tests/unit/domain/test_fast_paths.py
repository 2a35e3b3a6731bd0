"""The shortcuts for simple messages and flat JSON give the same bytes and errors as the general code."""

from __future__ import annotations

from collections.abc import Callable
from datetime import date
from types import MappingProxyType
from typing import Any
from unittest.mock import patch

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from mnemolog.domain.chat import sent_messages
from mnemolog.domain.chat.sent_messages import convert_sent
from mnemolog.domain.chat.speech import NO_WORDS
from mnemolog.domain.integrity import canonical_json
from mnemolog.domain.integrity.canonical_json import dumps, dumps_parsed, dumps_with_members
from tests.support.effort import scale_examples

pytestmark = pytest.mark.unit

PIECES = ("Hi", "7", "é", " ", "\n", "\0", "\x7f", "\u2028", "\ud800", '"', "\\", "<think>", "</think>", NO_WORDS)
TEXTS = st.lists(st.sampled_from(PIECES) | st.characters(), max_size=4).map("".join)
ODD_VALUES = st.sampled_from([None, True, 1, 1e-7, float("nan"), b"x", date(2026, 1, 1), ["Hi"], {"b": 1e16, "a": 1}])
OBJECTS = st.dictionaries(TEXTS, TEXTS, max_size=3) | st.dictionaries(TEXTS | st.none(), TEXTS | ODD_VALUES, max_size=3)


def _get_outcome(function: Callable[..., object], *arguments: object) -> str:
    """Return the result or error as text, so that key order is also compared."""
    try:
        return repr(function(*arguments))
    except (TypeError, ValueError) as error:
        return repr(error)


@given(fields=OBJECTS)
@example(fields={None: "pydantic writes this key as None"})
@example(fields={"b": "\ud800", "a": ""})
@example(fields={"small": 1e-7})
@example(fields=MappingProxyType({"a": "b"}))
@settings(max_examples=scale_examples(100), deadline=None)
def test_the_fast_path_encodes_objects_like_the_general_path(fields: dict[str, Any]) -> None:
    value = {"target": {}, "parts": [fields]}
    assert _get_outcome(dumps_with_members, value, [{}, fields]) == _get_outcome(dumps, value)


@given(
    role=st.sampled_from(["user", "assistant", "model", "tool", None]),
    words=st.dictionaries(st.sampled_from(["text", "content", "name"]), TEXTS | ODD_VALUES, min_size=1, max_size=2),
)
@example(role="assistant", words={"content": " <think>Hm.</think>Yes."})
@example(role="assistant", words={"content": "Hm.</think>Yes."})
@example(role="assistant", words={"text": ""})
@example(role="user", words={"text": "Hi \ud800 "})
@settings(max_examples=scale_examples(100), deadline=None)
def test_the_fast_path_converts_messages_like_the_general_path(role: str | None, words: dict[str, Any]) -> None:
    for message in ({"role": role, **words}, {**words, "role": role}):
        with patch.object(sent_messages, "_find_plain_speech", lambda _: None):
            expected = _get_outcome(convert_sent, message)
        assert _get_outcome(convert_sent, message) == expected


def test_an_ordinary_message_uses_the_fast_path(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delattr(sent_messages, "convert_reply")
    monkeypatch.delattr(canonical_json, "dumps")
    monkeypatch.delattr(canonical_json, "canonical")

    [part] = convert_sent({"role": "assistant", "content": "Hi"})
    assert dumps_with_members(part, [part]) == dumps_parsed(part, sort_keys=True) == b'{"role":"assistant","text":"Hi"}'


def test_an_integer_with_too_many_digits_is_rejected() -> None:
    with pytest.raises(ValueError, match="digits"):
        dumps_parsed({"count": 10**5_000})


def test_a_subclass_of_str_outside_the_members_is_encoded():
    tenant = type("Name", (str,), {})("acme")
    assert dumps_with_members({"tenant": tenant, "part": {}}, [{}]) == b'{"tenant":"acme","part":{}}'

"""Parse the JSON of a request or a published event, so that each number is stored exactly or refused.

1. Only entry points use this module. Stored commands are still parsed with `canonical_json`, so that replaying them
   gives the same decisions.
2. Tool results and a model's replies are never refused, because the tool or the model has already run. In them, a
   number that would be rounded becomes a string, and invalid text is repaired.
"""

from __future__ import annotations

import json
from contextlib import suppress
from typing import Any, Literal

from mnemolog.domain.chat.bookkeeping import API_KEYS
from mnemolog.domain.chat.model_apis.results import RESULT_FIELDS
from mnemolog.domain.integrity import canonical_json
from mnemolog.domain.values.numbers import InexactNumber, parse_exact, parse_or_keep

REPEATED_KEY = 'repeats a key; put all operators for one key in one object, as in {"age": {"$gt": 3, "$lt": 7}}'
_Place = Literal["request", "message", "metadata", "caller's", "model's"]
_PLACES: dict[_Place, tuple[dict[str, _Place], _Place]] = {
    "request": (
        {
            "body": "caller's",
            "metadata": "caller's",
            "where": "caller's",
            "messages": "message",
            "answer": "message",
            "results": "model's",
            "arguments": "model's",
        },
        "request",
    ),
    "message": ({"metadata": "metadata", "body": "caller's"}, "model's"),
    "metadata": (dict.fromkeys(API_KEYS, "model's"), "caller's"),
    "caller's": ({}, "caller's"),
    "model's": ({}, "model's"),
}
"""A state machine that tracks whether a value in a request came from the caller or from a model.

Each state maps to a pair: the next state for particular keys, and the next state for any other key. For example, a
request's `body` contains the caller's data, whereas its `arguments` contain the model's.
"""


class _Inexact(str):
    """The original text of a JSON number that cannot be stored as a float without rounding."""

    __slots__ = ()


def parse_input(raw: bytes | str) -> tuple[Any, int]:
    """Return a document and its depth, like `canonical_json.loads_with_depth`. Raises ValueError or InexactNumber."""
    return canonical_json.loads_with_depth(raw, repair_under=RESULT_FIELDS, decode=_decode)


class _Members(list[tuple[str, Any]]):
    """A JSON object as a list of key-value pairs, so that duplicate keys are preserved."""


def repeats_key(raw: bytes | str, *, within: str | None = None) -> bool:
    """Return whether any object in valid JSON has the same key twice.

    Parsers keep only the last value, so a condition would silently lose one of its tests.

    With `within`, only check the top level and the value of that key.
    """

    def repeats(value: Any, only: str | None = None) -> bool:
        if isinstance(value, _Members):
            inner = (member for key, member in value if only in {None, key})
            return len(dict(value)) < len(value) or any(map(repeats, inner))
        return isinstance(value, list) and any(map(repeats, value))

    return repeats(json.loads(raw, object_pairs_hook=_Members), within)


def quote_inexact_numbers(raw: bytes) -> bytes:
    """Turn the numbers that another parser would round into strings. Invalid JSON is left for that parser to report."""
    with suppress(ValueError, RecursionError):
        try:
            json.loads(raw, parse_float=parse_exact)
        except InexactNumber:
            return json.dumps(json.loads(raw, parse_float=parse_or_keep)).encode()
    return raw


def _decode(content: str) -> Any:
    try:
        return _EXACT.decode(content)
    except InexactNumber:  # Inexact numbers are rare, so we only locate them after the fast parse has failed.
        return _settle(_MARKING.decode(content), "request")


def _mark_inexact(text: str) -> float | _Inexact:
    value = parse_or_keep(text)
    return _Inexact(value) if isinstance(value, str) else value


def _settle(value: Any, place: _Place) -> Any:
    """Turn inexact numbers from a model or a tool into strings. Raises InexactNumber for any other inexact number."""
    if isinstance(value, list):
        return [_settle(item, place) for item in value]
    if isinstance(value, dict):
        by_key, otherwise = _PLACES[place]
        return {key: _settle(inner, by_key.get(key, otherwise)) for key, inner in value.items()}
    if not isinstance(value, _Inexact):
        return value
    if place != "model's":
        raise InexactNumber
    return str(value)


_EXACT = json.JSONDecoder(parse_constant=canonical_json.refuse_constant, parse_float=parse_exact)
_MARKING = json.JSONDecoder(parse_constant=canonical_json.refuse_constant, parse_float=_mark_inexact)

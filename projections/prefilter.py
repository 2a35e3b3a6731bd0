r"""Skip most documents that cannot match a condition by searching their JSON text, which is faster than parsing it.

A *clue* is something that every matching document's text must contain, such as `"refund"` for `{"tool": "refund"}`.
Documents that contain all clues are then parsed and checked against the condition. The clues must allow for every rule
in `domain/values/conditions.py`, and rely on the following:

1. Stores keep compact JSON, which escapes only quotes, backslashes and control characters, one at a time.
2. Equal strings have equal JSON, unless they are times.
3. A number can be written in many ways, such as 10 or 1e1, so we parse the text after its key instead of searching for
   it. Rounding can make two numbers equal, so the bounds are inclusive.
4. The substring operators also decode the escapes in a string. Apart from `\u`, an escape only stands for a quote, a
   slash, a backslash or a control character. So the text between those is stored as it is, unless `\u` occurs.
5. Case folding neither changes nor produces those characters, so it can be applied to the JSON.
"""

from __future__ import annotations

import math
import re
from collections.abc import Callable, Collection, Iterable, Sequence
from dataclasses import dataclass
from decimal import Decimal

from mnemolog.domain.integrity import canonical_json
from mnemolog.domain.values.conditions import SUBSTRINGS, AnyOf, Comparison, Condition, parse_time
from mnemolog.domain.values.paths import Scalar, is_position

Prefilter = Callable[[bytes], bool]
"""A quick test of a row's raw JSON, which returns False only if the row cannot match the condition."""
_MOST_VALUES = 16
"""The maximum number of values to search a row's text for. With more, it is faster to parse the row."""
# Matches the characters that JSON may escape (RFC 8259): quotes, slashes, backslashes and control characters.
_ESCAPABLE = re.compile(r'["/\\\x00-\x1f]')
# Matches a number such as -1.5e+20, or the "[" that opens a list, after a key.
_NUMBER_OR_LIST = rb"(?=(-?[0-9]+(?:\.[0-9]+)?(?:[eE][+-]?[0-9]+)?|\[))"


@dataclass(frozen=True, slots=True)
class _Text:
    """A prefilter test that requires a substring in a row's JSON, or in the case-folded JSON."""

    text: str
    is_folded: bool = False


@dataclass(frozen=True, slots=True)
class _Number:
    """A prefilter test that requires a key to be followed by a number within inclusive bounds, or by a list."""

    key: str
    low: float
    high: float


@dataclass(frozen=True, slots=True)
class _Either:
    """A prefilter test for `$or`, which requires all the tests of at least one alternative to pass."""

    options: tuple[tuple[_Clue, ...], ...]


_Clue = _Text | _Number | _Either
_UNICODE_ESCAPE = _Text(r"\\u")
r"""Matches the stored JSON of a string that contains a literal `\u`."""


def list_required_texts(condition: Condition) -> list[str]:
    """Return substrings that the JSON of all matching metadata must contain, so that a store can search for them."""
    return [clue.text for clue in _list_clues(condition, None) if isinstance(clue, _Text) and not clue.is_folded]


def build_prefilter(condition: Condition | None, fields: Collection[str]) -> Prefilter | None:
    """Build a quick text test that rejects rows which cannot match, or return None if it would reject nothing.

    `fields` lists the document's fields whose values are stored in the row, possibly under other names.
    """
    clues = _list_clues(condition, fields) if condition else []
    return _compile_all(clues) if clues else None


def _list_clues(condition: Condition, fields: Collection[str] | None) -> list[_Clue]:
    clues: list[_Clue] = []
    for test in condition.tests:
        if isinstance(test, AnyOf):
            clues += _join_options([_list_clues(option, fields) for option in test.options])
        elif fields is None or test.key.partition(".")[0] in fields:
            clues += _list_comparison_clues(test, has_stored_key=fields is None or "." in test.key)
    return list(dict.fromkeys(clues))


def _list_comparison_clues(test: Comparison, *, has_stored_key: bool) -> list[_Clue]:
    """Return the text tests that a row must pass to match a comparison, the most selective first."""
    # These comparisons also match a document that lacks the key, so no text is required.
    if test.how == "$nin" or None in test.values:
        return []

    name = _encode_last_step(test.key) if has_stored_key else None
    by_value = _list_value_clues(name, test.how, test.values)
    if test.spelling is None:
        return by_value + ([] if name is None else [_Text(f'{name}":')])

    # A word without a dollar sign, such as "in", may be either an operator or the last part of the key, so allow both.
    as_key = _list_value_clues(_encode_last_step(test.spelling), "$in", test.values)
    return _join_options([by_value, as_key]) + ([_Text(name)] if name else [])


def _encode_last_step(path: str) -> str | None:
    """Return the last step of a path, JSON-escaped but without quotes, or None if it may be a list index.

    Omitting the opening quote lets the search text for the path "a.b", which is `b":`, match both {"a":{"b":1}} and
    {"a.b":1}.
    """
    step = path.rpartition(".")[2]
    return None if is_position(step) else canonical_json.quote(step)[1:-1]


def _list_value_clues(name: str | None, how: str, values: Sequence[Scalar]) -> list[_Clue]:
    if fold := SUBSTRINGS.get(how):
        plain = max(_ESCAPABLE.split(fold(str(values[0]))), key=len)
        return _join_options([[_Text(plain, how == "$icontains")], [_UNICODE_ESCAPE]]) if plain else []

    numbers = [float(Decimal(value)) for value in values if isinstance(value, int | float) and type(value) is not bool]
    if numbers and len(numbers) == len(values):
        low = -math.inf if how in {"$lt", "$lte"} else min(numbers)
        high = math.inf if how in {"$gt", "$gte"} else max(numbers)
        return [] if name is None else [_Number(f'{name}":', low, high)]

    if how != "$in" or numbers or len(values) > _MOST_VALUES or any(parse_time(value) is not None for value in values):
        return []
    return _join_options([[_Text(canonical_json.text(value))] for value in values])


def _join_options(options: Sequence[Sequence[_Clue]]) -> list[_Clue]:
    """Combine the text tests of an `$or`'s alternatives. A row passes if it passes all tests of one alternative."""
    if not options:
        return []
    shared = [clue for clue in options[0] if all(clue in option for option in options)]
    rest = tuple(tuple(clue for clue in option if clue not in shared) for option in options)
    return [_Either(rest), *shared] if all(rest) else shared


def _compile_all(clues: Iterable[_Clue]) -> Prefilter:
    """Return a function that checks whether a row's JSON text passes all of the prefilter's tests (`clues`).

    Most rows fail the first test, so it is run outside `all()`, whose generator would double the cost.
    """
    first, *others = map(_compile, clues)

    def has_all(stored: bytes) -> bool:
        return first(stored) and all(test(stored) for test in others)

    return has_all if others else first


def _compile(clue: _Clue) -> Prefilter:
    match clue:
        case _Text(text, is_folded=True):
            return lambda stored: text in stored.decode(errors="replace").casefold()
        case _Text(text):
            encoded = text.encode(errors="surrogatepass")
            return lambda stored: stored.find(encoded) >= 0
        case _Number():
            return _compile_number(clue)
        case _Either(options):
            return _compile_any(list(map(_compile_all, options)))


def _compile_any(tests: Sequence[Prefilter]) -> Prefilter:
    def has_any(stored: bytes) -> bool:
        for test in tests:  # noqa: SIM110 -- see `_compile_all`
            if test(stored):
                return True
        return False

    return has_any


def _compile_number(clue: _Number) -> Prefilter:
    find_values = re.compile(re.escape(clue.key.encode(errors="surrogatepass")) + _NUMBER_OR_LIST).findall
    low, high = clue.low, clue.high

    def has_number(stored: bytes) -> bool:
        for value in find_values(stored):  # noqa: SIM110 -- see `_compile_all`
            if value == b"[" or low <= float(value) <= high:
                return True
        return False

    return has_number

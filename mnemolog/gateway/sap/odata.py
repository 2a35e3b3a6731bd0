"""Parse the OData options that the SAP SDK sends: `$filter`, `$top`, `$skip`, `$count`.

Grammar: `filter = term *( "and" term )`, `term = field "eq" text / "contains(" field "," text ")"`. Names are
case-sensitive, and a quote in a text is doubled. Texts may contain anything, even ` and ` or brackets, so a tokenizer
is needed.

1. Errors include their position. An invalid filter is always refused, never partly applied.
2. Two `eq` conditions with different values for the same field match nothing, so the filter is None.
3. `$top` has no upper limit.
4. A filter has at most 50 conditions, because each `contains` reads all texts of its scope.

For example: `agentID eq 'planner' and contains(content, 'Ann''s')`.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from typing import Any, NamedTuple, NoReturn

from mnemolog.domain.ports.queries import Filter
from mnemolog.domain.ports.storage import Match
from mnemolog.service.errors import invalid
from mnemolog.service.slices import Slice

MEMORY_FIELDS: Mapping[str, str] = {"agentID": "agent", "invokerID": "invoker"}
MESSAGE_FIELDS: Mapping[str, str] = {**MEMORY_FIELDS, "messageGroup": "group", "role": "role"}
_SEARCHABLE = ("content", "metadata")
_TOKEN = re.compile(r"(?P<word>[A-Za-z_][A-Za-z0-9_]*)|(?P<text>'[^']*(?:''[^']*)*')|(?P<punctuation>[(),])")
_BLANKS = re.compile(r"[ \t\r\n]*")
_OPTIONS = ("$filter", "$top", "$skip", "$count")
_MAX_ROWS = (1 << 53) - 1
"""A `$top` or `$skip` with 16 or more digits is replaced by this value instead of being parsed."""
_MOST_CONDITIONS = 50


class FilterToken(NamedTuple):
    """A token of a filter. `at` is its position, counted from 1.

    `kind` is the name of a group of `_TOKEN`, or "end".
    """

    kind: str
    value: str
    at: int


def parse_listing(parameters: Mapping[str, list[str]], fields: Mapping[str, str]) -> Slice:
    """Parse the query options of a list. Raises ServiceError if one is invalid or unsupported."""
    for name, values in parameters.items():
        if name.startswith("$") and name not in _OPTIONS:
            message = f"this query option is not supported; use {', '.join(_OPTIONS)}"
            raise invalid(message, "query", name)
        if name in _OPTIONS and len(values) > 1:
            message = "is given more than once"
            raise invalid(message, "query", name)

    options = {name: parameters[name][0] for name in _OPTIONS if name in parameters}
    row_filter = parse_filter(options["$filter"], fields) if "$filter" in options else Filter()
    count = options.get("$count", "false")
    if count not in {"true", "false"}:
        message = "must be true or false"
        raise invalid(message, "query", "$count")
    top = _parse_count("$top", options["$top"]) if "$top" in options else None
    return Slice(row_filter, _parse_count("$skip", options.get("$skip", "0")), top, count == "true")


def parse_filter(text: str, fields: Mapping[str, str]) -> Filter | None:
    """Parse a filter, or return None if no row can match.

    `fields` maps JSON names to row names. Raises ServiceError.
    """
    tokens = list(_tokenize(text))
    required_values: dict[str, Any] = {}
    contains: list[Match] = []
    can_match = True
    index = 0
    condition_count = 1

    while True:
        first = _expect(tokens, index, "word", "a condition")
        if first.value == "contains" and tokens[index + 1].value == "(":
            field = _expect(tokens, index + 2, "word", " or ".join(_SEARCHABLE), _SEARCHABLE)
            _expect(tokens, index + 3, "punctuation", "a comma", (",",))
            literal = _expect(tokens, index + 4, "text", "a text in single quotes")
            _expect(tokens, index + 5, "punctuation", "a closing bracket", (")",))
            contains.append(Match(field.value, _unquote_token(literal)))
            index += 6
        else:
            name = _expect(tokens, index, "word", f"contains(…) or one of {', '.join(fields)}", tuple(fields))
            _expect(tokens, index + 1, "word", "eq", ("eq",))
            value = _unquote_token(_expect(tokens, index + 2, "text", "a text in single quotes"))
            can_match = can_match and required_values.setdefault(fields[name.value], value) == value
            index += 3

        if tokens[index].kind == "end":
            return Filter(**required_values, contains=tuple(contains)) if can_match else None
        _expect(tokens, index, "word", "and", ("and",))
        condition_count += 1
        if condition_count > _MOST_CONDITIONS:
            _fail(f"the filter's end: it has more than {_MOST_CONDITIONS} conditions", tokens[index].at)
        index += 1


def _tokenize(text: str) -> Iterator[FilterToken]:
    offset = _skip_blanks(text, 0)
    while offset < len(text):
        match = _TOKEN.match(text, offset)
        if match is None or match.lastgroup is None:
            _fail(
                "a text in single quotes that ends" if text[offset] == "'" else "a name, a text or a bracket",
                offset + 1,
            )
        yield FilterToken(match.lastgroup, match.group(), offset + 1)
        offset = _skip_blanks(text, match.end())
    yield FilterToken("end", "", len(text) + 1)
    # Extra end tokens let the parser look ahead without checking the length.
    yield from (FilterToken("end", "", len(text) + 1) for _ in range(6))


def _skip_blanks(text: str, offset: int) -> int:
    blanks = _BLANKS.match(text, offset)
    return blanks.end() if blanks else offset


def _expect(
    tokens: list[FilterToken], index: int, kind: str, expected: str, values: tuple[str, ...] = ()
) -> FilterToken:
    """Return the token at `index`. Raises ServiceError if it is not of the expected kind and value."""
    token = tokens[index]
    if token.kind != kind or (values and token.value not in values):
        _fail(expected, token.at)
    return token


def _fail(expected: str, position: int) -> NoReturn:
    message = f"expected {expected} at position {position}"
    raise invalid(message, "query", "$filter")


def _unquote_token(token: FilterToken) -> str:
    return token.value[1:-1].replace("''", "'")


def _parse_count(name: str, text: str) -> int:
    if not (text.isascii() and text.isdigit()):
        message = "must be a whole number, 0 or more"
        raise invalid(message, "query", name)
    return int(text) if len(text) < len(str(_MAX_ROWS)) else _MAX_ROWS

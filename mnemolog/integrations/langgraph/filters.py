"""Evaluate LangGraph's filters.

They handle lists and types differently from our conditions, so the server can only prefilter.

A filter looks like `{"topic": "food", "score": {"$gte": 3}}`. `narrow_filter` builds the server-side condition, which
may return extra items but must never reject a match. `matches_filter` then applies the exact filter on the client.
"""

from __future__ import annotations

import math
import operator
import re
from collections.abc import Collection, Iterator, Mapping
from itertools import islice
from typing import Any

from mnemolog.client import Invalid

_ORDERS = {"$gt": operator.gt, "$gte": operator.ge, "$lt": operator.lt, "$lte": operator.le}
_OPERATORS = ("$eq", "$ne", "$in", *_ORDERS)
_MAX_CONDITIONS, _MAX_OPTIONS, _MAX_TEXT = 10, 20, 100
"""Conditions are sent in a URL. Larger filters are evaluated only on the client."""
_PLAIN_PATH = re.compile(r"\w[\w -]*(?:\.\w[\w -]*)*")
"""Matches plain paths such as `address.city`. The server may reject other paths, such as `items[0]`."""


def matches_filter(found: Any, wanted: Any) -> bool:
    """Return whether a value meets a filter. Raises Invalid for an unknown operator."""
    if isinstance(wanted, list):
        return isinstance(found, list) and len(found) == len(wanted) and all(map(matches_filter, found, wanted))
    if not isinstance(wanted, dict):
        return bool(found == wanted)
    if any(name.startswith("$") for name in wanted):
        return all(_compare(found, operator_name, operand) for operator_name, operand in wanted.items())
    return isinstance(found, dict) and all(
        matches_filter(_get_field(found, name), field_filter) for name, field_filter in wanted.items()
    )


def _get_field(value: Any, name: str) -> Any:
    """Return a field by its exact name, or else by a path such as `address.city`, or None if it is missing."""
    if name in value:
        return value[name]
    for step in name.split("."):
        value = value.get(step) if isinstance(value, dict) else None
    return value


def _compare(value: Any, operator_name: str, operand: Any) -> bool:
    """Apply one operator. Comparisons are numeric if both sides convert to numbers, and otherwise need two strings."""
    if operator_name == "$eq":
        return bool(value == operand)
    if operator_name == "$ne":
        return bool(value != operand)
    if operator_name == "$in" and isinstance(operand, list):
        return any(element in operand for element in (value if isinstance(value, list) else [value]))
    if operator_name not in _ORDERS:
        message = (
            f"Unsupported operator: {operator_name}; valid operators are {', '.join(_OPERATORS)}, and $in takes a list"
        )
        raise Invalid(message)
    try:
        return bool(_ORDERS[operator_name](float(value), float(operand)))
    except (TypeError, ValueError, OverflowError):
        return isinstance(value, str) and isinstance(operand, str) and _ORDERS[operator_name](value, operand)


def narrow_filter(wanted: Mapping[str, Any], skipped: Collection[str]) -> dict[str, Any]:
    """Build a server-side prefilter that accepts every matching value. The `skipped` fields are ignored."""
    all_conditions = (
        condition for name, field in wanted.items() if name not in skipped for condition in _narrow_field(name, field)
    )
    conditions = list(islice(all_conditions, _MAX_CONDITIONS))
    return {"$and": conditions} if conditions else {}


def _narrow_field(name: str, field_filter: Any) -> Iterator[dict[str, Any]]:
    """Yield the prefilter conditions for one field, skipping operators that cannot be translated."""
    if isinstance(field_filter, list):
        field_filter = {"$in": field_filter}  # To be equal, the stored list must contain one of these items.
    elif not isinstance(field_filter, dict):
        field_filter = {"$eq": field_filter}

    for key, operand in field_filter.items():
        if key.startswith("$"):
            yield from _narrow_operator(name, key, operand)
        elif "." not in name:  # Only one level of nested fields is translated.
            yield from _narrow_field(f"{name}.{key}", operand)


def _narrow_operator(name: str, operator_name: str, operand: Any) -> Iterator[dict[str, Any]]:
    """Yield the condition for one operator, if any.

    For example, `tag $eq "a"` gives `{"value.tag": {"$in": ["a"]}}`.
    """
    options = operand if isinstance(operand, list) else [operand]
    if not (0 < len(options) <= _MAX_OPTIONS and all(map(_is_plain, options))):
        return
    # Don't send the server a filter that compares a dotted path with None. If the path crosses a list, LangGraph finds
    # no value there, whereas the server would compare the list's values.
    if not _PLAIN_PATH.fullmatch(name) or ("." in name and None in options):
        return

    path = f"value.{name}"
    if operator_name in {"$eq", "$in"}:
        equal_values = list(options)
        for option in options:
            if option in {0, 1}:  # Python treats True as equal to 1 and False as equal to 0, so match both forms.
                equal_values += [int(option), bool(option)]
        yield {path: {"$in": equal_values}}
    elif operator_name == "$ne" and not isinstance(operand, list) and "." not in name:
        # In LangGraph, a list never equals a scalar. The `lists` metadata records which fields are lists.
        yield {"$or": [{path: {"$ne": operand}}, {"lists": name}]}
    elif operator_name in _ORDERS and type(operand) in {int, float}:
        # Also accept all strings and booleans, because LangGraph may convert them to numbers.
        any_text = {path: {"$gte": ""}}
        any_flag = {path: {"$in": [True, False]}}
        yield {"$or": [{path: {operator_name: operand}}, any_text, any_flag]}


def _is_plain(operand: object) -> bool:
    """Return whether an operand can be sent in a condition: a JSON scalar that is short enough for a URL."""
    if isinstance(operand, str):
        return len(operand) <= _MAX_TEXT
    return operand is None or isinstance(operand, int) or (isinstance(operand, float) and math.isfinite(operand))

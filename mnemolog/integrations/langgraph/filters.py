"""Evaluate LangGraph's filters.

They treat lists and types differently from our conditions, which therefore only prefilter.
"""

from __future__ import annotations

import math
import operator
from collections.abc import Collection, Iterator, Mapping
from itertools import islice
from typing import Any

from mnemolog.client import Invalid

_ORDERS = {"$gt": operator.gt, "$gte": operator.ge, "$lt": operator.lt, "$lte": operator.le}
_OPERATORS = ("$eq", "$ne", "$in", *_ORDERS)
_MAX_CONDITIONS, _MAX_OPTIONS, _MAX_TEXT = 10, 20, 100
"""Conditions are sent in a URL. Larger filters are evaluated only on the client."""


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
    if name in value:
        return value[name]
    for step in name.split("."):
        value = value.get(step) if isinstance(value, dict) else None
    return value


def _compare(value: Any, operator_name: str, operand: Any) -> bool:
    if operator_name in {"$eq", "$ne"}:
        return (value == operand) is (operator_name == "$eq")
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
    """Return a condition on the metadata that all matching values meet. It ignores the `skipped` fields."""
    all_conditions = (
        condition for name, field in wanted.items() if name not in skipped for condition in _narrow_field(name, field)
    )
    conditions = list(islice(all_conditions, _MAX_CONDITIONS))
    return {"$and": conditions} if conditions else {}


def _narrow_field(name: str, field_filter: Any) -> Iterator[dict[str, Any]]:
    """Yield conditions that every value matching a field's filter meets. Untranslatable operators yield nothing."""
    path = f"value.{name}"
    if isinstance(field_filter, list):
        field_filter = {"$in": field_filter}  # an equal list has one of these items
    for operator_name, operand in (field_filter if isinstance(field_filter, dict) else {"$eq": field_filter}).items():
        options = operand if isinstance(operand, list) else [operand]
        if not operator_name.startswith("$"):
            yield from () if "." in name else _narrow_field(f"{name}.{operator_name}", operand)
        elif not (0 < len(options) <= _MAX_OPTIONS and all(map(_is_plain, options))):
            continue
        elif operator_name in {"$eq", "$in"}:
            twins = [
                kind(option) for option in options if option in {0, 1} for kind in (int, bool)
            ]  # in Python, True is 1
            yield {path: {"$in": options + twins}}
        elif operator_name == "$ne" and not isinstance(operand, list) and "." not in name:
            yield {"$or": [{path: {"$ne": operand}}, {"lists": name}]}
        elif operator_name in _ORDERS and type(operand) in {int, float}:  # any text or flag may be read as a number
            yield {"$or": [{path: {operator_name: operand}}, {path: {"$gte": ""}}, {path: {"$in": [True, False]}}]}


def _is_plain(operand: object) -> bool:
    if isinstance(operand, str):
        return len(operand) <= _MAX_TEXT
    return operand is None or isinstance(operand, int) or (isinstance(operand, float) and math.isfinite(operand))

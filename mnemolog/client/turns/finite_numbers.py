"""Find NaN and infinity in tool arguments. Pydantic models have their own settings, so our validator misses them."""

from __future__ import annotations

import dataclasses
import json
import math
from collections import deque
from collections.abc import Iterable, Iterator, Mapping
from typing import Any

from pydantic import BaseModel

Location = tuple[object, ...]


def find_non_finite(arguments: str, converted: Mapping[str, Any]) -> list[Location]:
    """Return the locations where a call's JSON put NaN or infinity in a field without `allow_inf_nan`."""
    # If the model's JSON has no NaN or infinity, any such values came from the application, so allow them.
    if not _spells_non_finite(json.loads(arguments)):
        return []
    return list(_search(converted, (), is_in_model=False))


def _spells_non_finite(value: Any) -> bool:
    if isinstance(value, dict | list):
        return any(map(_spells_non_finite, value.values() if isinstance(value, dict) else value))
    try:
        return not math.isfinite(float(str(value).replace("_", "")))
    except ValueError:
        return False


def _search(value: Any, location: Location, *, is_in_model: bool) -> Iterator[Location]:
    if is_in_model and isinstance(value, float) and not math.isfinite(value):
        yield location

    fields = getattr(type(value), "__pydantic_fields__", {})
    for name, member in _list_members(value):
        constraints = fields[name].metadata if name in fields else ()
        if not any(getattr(constraint, "allow_inf_nan", False) for constraint in constraints):
            yield from _search(member, (*location, name), is_in_model=is_in_model or bool(fields))


def _list_members(value: Any) -> Iterable[tuple[object, Any]]:
    if isinstance(value, BaseModel):
        names = () if value.model_config.get("allow_inf_nan") else value.model_fields_set
        return [(name, member) for name, member in value if name in names]
    if dataclasses.is_dataclass(value):
        members = [(field, getattr(value, field.name, None)) for field in dataclasses.fields(value)]
        return [(field.name, member) for field, member in members if member is not field.default]
    if isinstance(value, Mapping):
        return value.items()
    return enumerate(value) if isinstance(value, list | tuple | set | frozenset | deque) else ()

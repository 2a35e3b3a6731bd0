"""Read the values that tools return, such as database rows, data frames, arrays and generators.

We don't import their libraries, so they are recognised by their methods. Their `str` is often just an address, or has
truncated cells.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Iterator, Mapping
from contextlib import suppress
from enum import Enum
from itertools import islice
from typing import Any

MOST_ELEMENTS = 100_000
"""The maximum number of elements to read from an iterable, which may be infinite."""
HIDDEN_FROM_MODELS = "mnemolog.hidden"
"""The key in a dataclass field's metadata that keeps the field out of a tool's result."""
_CONVERTERS = ("_asdict", "to_dicts", "to_pylist", "to_dict", "tolist", "to_list")
"""The conversion methods of SQLAlchemy, Polars, Arrow, pandas and NumPy objects."""
_ADDRESS = re.compile(r"<.* at 0x[0-9a-fA-F]+>")
"""Matches a default repr, such as `<shop.Order object at 0x7f3a>`."""


class FailedRead:
    """A marker appended to the elements that an iterator yielded before it raised."""

    def __init__(self, source: object, error: Exception) -> None:
        self.source = source
        self.error = error


def unpack_value(value: Any) -> Any:
    """Convert an object to a dict or list of its values. Anything else is returned unchanged."""
    if hasattr(type(value), "__dataclass_fields__"):
        import dataclasses  # Imported lazily to keep hook startup fast.

        shown = (field for field in dataclasses.fields(value) if not field.metadata.get(HIDDEN_FROM_MODELS))
        return {field.name: getattr(value, field.name) for field in shown}
    if isinstance(value, Mapping | list | tuple | str | bytes | bytearray | memoryview | BaseException | Enum):
        return value

    with suppress(Exception):  # If unpacking fails, the caller falls back to `str`.
        return _unpack_container(value)
    return value


def describe_value(value: object) -> str | None:
    """Return an object's `str`, or None if that only shows its memory address."""
    text = str(value)
    return None if _ADDRESS.fullmatch(text) else text


def _unpack_container(value: Any) -> Any:
    kind: Any = type(value)
    if hasattr(kind, "iterrows"):
        return _read_frame(value)
    # Return pairs, since a dict would drop duplicate labels.
    if hasattr(kind, "reset_index") and not value.index.is_unique:
        return [*value.items()]
    if str(getattr(value, "dtype", "")).startswith("datetime64"):  # NumPy would give nanoseconds.
        value = value.astype(str)

    for name in _CONVERTERS:
        if hasattr(kind, name):
            return getattr(value, name)()
    if hasattr(kind, "keys") and hasattr(kind, "__getitem__"):  # A SQLite or asyncpg row.
        names = [*value.keys()]
        return dict(value) if len(set(names)) == len(names) else [*zip(names, value, strict=True)]

    # Some objects should not be iterated. For example, an IP network yields millions of addresses.
    has_own_text = kind.__str__ is not object.__str__
    if isinstance(value, Iterator | Collection) or (isinstance(value, Iterable) and not has_own_text):
        return _read_elements(value)
    return value


def _read_frame(frame: Any) -> Any:
    """Return a pandas data frame's rows, including its index unless that is just row numbers."""
    if any(frame.index.names) or frame.index.dtype.kind != "i":
        frame = frame.reset_index(allow_duplicates=True)
    return frame.to_dict("records" if frame.columns.is_unique else "split")


def _read_elements(elements: Iterable[Any]) -> list[Any]:
    """Return the first elements. If the iterator raises, a `FailedRead` is appended."""
    values: list[Any] = []
    try:
        values.extend(islice(elements, MOST_ELEMENTS + 1))
    except Exception as error:  # noqa: BLE001 # The tool has run, so its result must be stored.
        values.append(FailedRead(elements, error))

    if len(values) > MOST_ELEMENTS:
        values[-1] = "[… further elements are not stored …]"
    return values

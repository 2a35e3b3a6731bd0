"""Convert pydantic models in an event's body or in metadata to plain data, without losing a field.

Chat messages are converted by `dump_object` instead, which keeps only the fields that a prompt needs.
"""

from __future__ import annotations

import uuid
from collections import deque
from collections.abc import Iterator, Mapping
from datetime import date
from typing import Any

from mnemolog.domain.chat.model_apis.objects import SDKS_WITH_ALIASES, dump_object


def is_model(value: object) -> bool:
    """Return whether a value is a pydantic model, or another object with a `model_dump` method."""
    return hasattr(value, "model_dump") and not isinstance(value, type)


def dump_model(model: Any) -> Any:
    """Return all fields that a model serializes, including None. Raises TypeError or ValueError.

    Times, UUIDs and floats are left to the caller, so they are encoded in the same way inside and outside a model.
    Pydantic's JSON mode would silently store NaN as null, and a `SecretStr` as asterisks.
    """
    if not hasattr(type(model), "__pydantic_serializer__"):
        return model.model_dump(mode="json")

    aliases = {"by_alias": True} if type(model).__module__.startswith(SDKS_WITH_ALIASES) else {}
    fields = _convert_members(model.model_dump(warnings=False, **aliases), model)
    # For a LangChain message, `dump_object` adds keys that releases up to 0.9.0 stored, such as `role`.
    return dump_object(fields) | fields if isinstance(fields, dict) else fields


def _convert_members(dumped: Any, original: Any) -> Any:
    """Convert a part of a model's dump. `original` is the value that was dumped, or None if that is unknown."""
    if isinstance(dumped, Mapping):
        members = original if isinstance(original, Mapping) else getattr(original, "__dict__", {})
        return {_convert_scalar(key): _convert_member(value, members.get(key)) for key, value in dumped.items()}
    if isinstance(dumped, list | tuple | deque):
        is_aligned = isinstance(original, list | tuple | deque) and len(original) == len(dumped)
        return list(map(_convert_member, dumped, original if is_aligned else [None] * len(dumped)))
    if isinstance(dumped, set | frozenset):  # A retry from another process must send the same order.
        return sorted((_convert_members(element, None) for element in dumped), key=repr)
    return _convert_scalar(dumped)


def _convert_member(dumped: Any, original: Any) -> Any:
    converted = _convert_members(dumped, original)
    # In a field that is declared as LangChain's `BaseMessage`, pydantic omits tool calls, usage and artifacts.
    if isinstance(converted, dict) and "additional_kwargs" in converted and is_model(original):
        return dump_model(original) | converted
    return converted


def _convert_scalar(value: Any) -> Any:
    """Convert a Decimal, an enum, a URL or a similar value as pydantic would."""
    if value is None or isinstance(value, str | int | float | date | uuid.UUID):
        return value
    # An iterator would be empty on a retry, and a secret would be masked.
    if isinstance(value, Iterator) or hasattr(value, "get_secret_value"):
        message = f"a value of type {type(value).__name__} is not JSON serializable"
        raise TypeError(message)

    from pydantic_core import to_jsonable_python  # Importing pydantic earlier would slow down the client's start.

    return to_jsonable_python(value)

"""Convert a Python program's names and values to JSON, for both `Memory` and the publishers."""

from __future__ import annotations

import dataclasses
import json
import uuid
from collections.abc import Mapping
from contextlib import suppress
from datetime import date, datetime
from numbers import Integral, Number
from typing import Any

from mnemolog.domain.chat.model_apis.objects import dump_object
from mnemolog.domain.values.errors import Invalid
from mnemolog.inputs.model_values import dump_model, is_model

Name = str | int | uuid.UUID
"""An id or a name. It is stored as text, so 42 and "42" are the same."""
_MAX_PATH_STEPS, _MAX_KEY_CHARACTERS = 8, 40
_JSON_SCALARS = frozenset({str, int, float, bool, type(None)})
_WHOLE_FIELDS = frozenset({"body", "metadata", "events"})


def encode_json(value: object) -> bytes:
    """Encode a value, with its times and UUIDs as text, and models and dataclasses as objects. Raises Invalid."""
    try:
        return _encode(value)
    except (TypeError, ValueError, RecursionError) as error:
        message = f"only JSON-serializable values are accepted: {describe_fault(value, error)}"
        raise Invalid(message) from None


def describe_fault(value: object, error: Exception) -> str:
    """Describe why encoding a value failed, and in which field."""
    path, cause = _locate_fault(value)
    return f"{cause} (in {'.'.join(path)})" if path else str(error)


def _encode(value: object) -> bytes:
    return json.dumps(value, allow_nan=False, ensure_ascii=False, default=_convert_object).encode()


def _convert_object(value: object) -> object:
    if is_model(value):
        return dump_model(value)
    if dataclasses.is_dataclass(value) and not isinstance(value, type):
        return {field.name: getattr(value, field.name) for field in dataclasses.fields(value)}
    return dict(value) if isinstance(value, Mapping) else format_value(value)


def _locate_fault(value: object, steps: int = _MAX_PATH_STEPS) -> tuple[list[str], Exception | None]:
    """Return the path to the first part of a value that cannot be encoded, and that part's error."""
    if steps and isinstance(value, dict | list | tuple):
        for key, inner in value.items() if isinstance(value, dict) else enumerate(value):
            try:
                _encode(inner)
            except (TypeError, ValueError, RecursionError) as error:
                path, cause = _locate_fault(inner, steps - 1)
                return [repr(str(key)[:_MAX_KEY_CHARACTERS])[1:-1], *path], cause or error
    return [], None


def format_value(value: object) -> str:
    """Convert a datetime, date or UUID to a string, without adding a time zone. Raises TypeError for other types."""
    if isinstance(value, datetime):
        return value.isoformat()
    if isinstance(value, date | uuid.UUID):
        return str(value)
    message = f"a value of type {type(value).__name__} is not JSON serializable"
    # For example, a Decimal would be rounded if we converted it to a float.
    if isinstance(value, Number):
        message += "; send it as a string"
    raise TypeError(message)


def convert_json(value: object) -> object:
    """Return a copy of a value as `encode_json` would send it.

    Unsupported parts are kept, so an error can name them.
    """
    try:
        return _convert_nested(value)
    except RecursionError:
        return value


def _convert_nested(value: object) -> object:
    if type(value) in _JSON_SCALARS:
        return value
    if type(value) is dict or isinstance(value, Mapping):
        return {
            key if type(key) is str else _convert_key(key): (
                member if type(member) in _JSON_SCALARS else _convert_nested(member)
            )
            for key, member in value.items()
        }
    if isinstance(value, list | tuple):
        return [_convert_nested(element) for element in value]
    with suppress(Invalid):
        return json.loads(encode_json(value))
    return value


def _convert_key(key: object) -> object:
    """Convert a dict key as JSON would, such as 7 to "7"."""
    with suppress(Invalid):
        (key,) = json.loads(encode_json({key: None}))
    return key


def dump_fields(value: Any) -> Any:
    """Convert a message or an event's data with `dump_object`, but keep its `body` and `metadata` whole."""
    fields = dump_object(value)
    if not is_model(value) or not isinstance(fields, dict):
        return fields
    whole = convert_json(value) if _WHOLE_FIELDS & fields.keys() else None
    return fields | {name: whole[name] for name in _WHOLE_FIELDS & fields.keys()} if isinstance(whole, dict) else fields


def format_name(argument: str, value: object) -> str:
    """Convert an id or name to a string. Raises Invalid."""
    if isinstance(value, uuid.UUID):
        return str(value)
    if not isinstance(value, bool) and isinstance(value, Integral):
        return str(int(value))
    if not isinstance(value, str) or not value.strip():
        message = f"{argument}: must be a non-blank string, a whole number or a UUID"
        raise Invalid(message)
    if type(value) is str and value.isascii():
        return value
    return str(json.loads(encode_json(value)))  # unwraps an enum member, and rejects lone surrogates

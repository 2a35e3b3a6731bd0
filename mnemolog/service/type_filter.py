"""The `type` filter of event queries and of the change feed, which takes one type or a list of them."""

from __future__ import annotations

import json
import re
from contextlib import suppress
from typing import Annotated

from pydantic import Field, TypeAdapter, ValidationError, WithJsonSchema, WrapValidator
from pydantic_core.core_schema import ValidatorFunctionWrapHandler

from mnemolog.domain.aggregates.session_commands import EventType

_MOST_TYPES = 50
_ONE_TYPE = TypeAdapter[str](EventType)
# Matches a list written as text, such as `["paid","sent"]` or `['paid']`.
_LIST_AS_TEXT = re.compile(r"""\[\s*(["']).*\1\s*\]""", re.DOTALL)


def _list_types(value: object, validate: ValidatorFunctionWrapHandler) -> list[str]:
    """Parse one type or a list of types, and remove duplicates. In a query string, a list arrives as text."""
    if isinstance(value, str) and (match := _LIST_AS_TEXT.fullmatch(value)):
        with suppress(json.JSONDecodeError, RecursionError):
            names = validate(json.loads(value.replace(match[1], '"')))
            # A type's name could itself look like a list, such as `["a"]`, so also match the whole text if it is a
            # valid name.
            with suppress(ValidationError):
                names.append(_ONE_TYPE.validate_python(value))
            return list(dict.fromkeys(names))
    return list(dict.fromkeys(validate(value))) if isinstance(value, list) else [_ONE_TYPE.validate_python(value)]


TypeFilter = Annotated[
    list[EventType],
    Field(min_length=1, max_length=_MOST_TYPES),
    WrapValidator(_list_types),
    WithJsonSchema(
        {"anyOf": [{"type": "string"}, {"type": "array", "items": {"type": "string"}}], "x-repeatable": True}
    ),
]

"""Convert a message's fields other than its text to metadata. No value causes an error."""

from __future__ import annotations

import json
import math
import re
from collections.abc import Mapping
from datetime import date
from enum import Enum
from typing import Any

_MAX_DEPTH = 24
_MAX_BYTES = 1_000_000
# Base64 in three forms: a data URL, three or more wrapped lines, or one run of at least 256 characters.
_ENCODED_BYTES = re.compile(
    r"data:[^,\s]{0,200};base64,.*|(?:[\w+/-]{60,}+\r?\n){3,}+[\w+/=-]*+\s*|[\w+/-]{256,}+=*", re.ASCII | re.DOTALL
)
# Searched in "<type of the object> <field name>", such as "thinking signature" or "tool_use id". A program needs these
# fields to hand its model's reasoning back to the provider. LiteLLM puts signatures into call ids.
_SEAL = re.compile(r"signature|encrypted|redacted|(?:\b|_|call|use)id$")


def select_extras(fields: Mapping[str, Any]) -> dict[str, Any]:
    """Return the fields that are not empty, as JSON without bytes. Beyond a megabyte, the largest are left out."""
    extras = {name: value for name, value in strip_bytes(fields).items() if value}
    sizes = {name: len(json.dumps([name, value], ensure_ascii=False).encode()) for name, value in extras.items()}

    room = _MAX_BYTES
    for name in sorted(sizes, key=sizes.__getitem__):
        if (room := room - sizes[name]) < 0:
            del extras[name]
    return extras


def strip_bytes(value: Any, depth: int = 0, *, is_sealed: bool = False) -> Any:
    """Return a value as JSON. Bytes, including base64, and values that JSON cannot represent become None.

    With `is_sealed`, as for a signature, base64 text stays.
    """
    match value:
        case Enum():
            return strip_bytes(value.value, depth)
        case str():
            return None if not is_sealed and _ENCODED_BYTES.fullmatch(value) else _repair(value)
        case int():
            return value if abs(value) < 2**63 else None
        case float():
            return value if math.isfinite(value) else None
        case date():
            return value.isoformat()
        case list() | tuple() if depth < _MAX_DEPTH:
            return [strip_bytes(element, depth + 1) for element in value]
        case Mapping() if depth < _MAX_DEPTH:
            kind = value.get("type") if isinstance(value.get("type"), str) else ""
            return {
                _repair(name): strip_bytes(field, depth + 1, is_sealed=bool(_SEAL.search(f"{kind} {name}".lower())))
                for name, field in value.items()
                if isinstance(name, str)
            }
        case _:
            return None


def _repair(text: str) -> str:
    """Replace halves of surrogate pairs, which UTF-8 cannot hold."""
    return text.encode(errors="replace").decode()

"""Convert a message's non-text fields to metadata. This never raises, whatever the values are."""

from __future__ import annotations

import json
import math
import re
from collections.abc import Mapping
from datetime import date
from enum import Enum
from typing import Any

OMITTED = "mnemolog.omitted"
"""Lists the fields of a reply, such as its reasoning, that were too large to store."""
_MAX_OMITTED = 20
_MAX_NAME = 64
_MAX_DEPTH = 24
_MAX_BYTES = 1_000_000
# Matches Base64 data, either as a data URL, as three or more wrapped lines, or as a run of at least 256 characters.
_ENCODED_BYTES = re.compile(
    r"data:[^,\s]{0,200};base64,.*|(?:[\w+/-]{60,}+\r?\n){3,}+[\w+/=-]*+\s*|[\w+/-]{256,}+=*", re.ASCII | re.DOTALL
)
# Matched against "<object type> <field name>", such as "thinking signature" or "tool_use id". Programs need these
# fields to send reasoning back to the provider. LiteLLM puts signatures in call ids.
_SEAL = re.compile(r"signature|encrypted|redacted|(?:\b|_|call|use)id$")


def select_extras(fields: Mapping[str, Any]) -> dict[str, Any]:
    """Convert the non-empty fields to JSON, without binary data.

    If the total exceeds 1 MB, the largest are dropped, and `OMITTED` lists their names.
    """
    extras = {name: value for name, value in strip_bytes(fields).items() if value}
    sizes = {name: len(json.dumps([name, value], ensure_ascii=False).encode()) for name, value in extras.items()}

    room = _MAX_BYTES
    omitted = []
    for name in sorted(sizes, key=sizes.__getitem__):
        if (room := room - sizes[name]) < 0:
            del extras[name]
            omitted.append(name[:_MAX_NAME])
    return {**extras, OMITTED: omitted[:_MAX_OMITTED]} if omitted else extras


def strip_bytes(value: Any, depth: int = 0, *, is_sealed: bool = False) -> Any:
    """Make a value JSON-compatible. Binary data, Base64 and unsupported values are replaced with None.

    Pass `is_sealed` to keep Base64 text, which is needed for signatures.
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
    return text.encode(errors="replace").decode()

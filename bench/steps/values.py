"""Find the values in a call's arguments, and check whether a prompt contains them."""

from __future__ import annotations

import json
import re
from functools import lru_cache
from typing import Any

_PROSE_FIELDS = frozenset(
    (
        *("content", "new_string", "prompt", "description", "thought", "summary"),
        *("todos", "plan", "questions", "subject", "activeForm"),
    )
)
"""Arguments that a model writes itself instead of copying."""
_VALUE = re.compile(r"(?<![\w./-])(?=[\w./-]*(?:\d|\w[/_.]\w))[\w./-]*\w")
"""An id, a path, a date or an amount, such as `mia_li_3668`, `cmd/main.go` or `2024-05-20`."""
_LEAST_VALUE_CHARACTERS, _LEAST_LINE_CHARACTERS = 3, 12


def list_values(argument: Any, name: str = "") -> list[str]:
    """Extract the values in an argument. For edits, we use the first, middle and last replaced lines."""
    if name in _PROSE_FIELDS or isinstance(argument, bool | None):
        return []
    if isinstance(argument, dict):
        return [value for field, inner in argument.items() for value in list_values(inner, field)]
    if isinstance(argument, list):
        return [value for inner in argument for value in list_values(inner, name)]
    if name == "old_string":
        lines = [line for line in argument.split("\n") if len(line.strip()) >= _LEAST_LINE_CHARACTERS]
        return lines and [lines[0], lines[len(lines) // 2], lines[-1]]
    return [value for value in _VALUE.findall(str(argument)) if len(value) >= _LEAST_VALUE_CHARACTERS]


@lru_cache(1_000)
def list_spellings(text: str) -> frozenset[str]:
    """Return a text's raw and JSON-escaped forms."""
    escaped = json.dumps(text, ensure_ascii=False)[1:-1]
    return frozenset((text, escaped, escaped.replace("<", "\\u003c")))


def has_value(prompt: str, value: str) -> bool:
    """Return whether a prompt contains a value, other than inside a longer number or word."""
    for spelling in list_spellings(value):
        start = prompt.find(spelling)
        while start >= 0:
            end = start + len(spelling)
            before, after = prompt[max(start - 2, 0) : start], prompt[end : end + 1]
            is_joined_before = spelling[0].isalnum() and before[-1:].isalnum() and before not in ("\\n", "\\t")
            is_joined_after = spelling[-1].isalnum() and after.isalnum()
            if not (is_joined_before or is_joined_after):
                return True
            start = prompt.find(spelling, start + 1)
    return False

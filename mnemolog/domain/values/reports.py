"""Shared rules for counting and summing events by group.

A server applies them to each partial result, and a client applies them to the combined result.
"""

from __future__ import annotations

import math
from collections.abc import Sequence

MOST_GROUPS = 10_000
"""The maximum number of groups in a report that is grouped by a path.

Without a limit, a path that leads to an id would give every event a group of its own.
"""
TOO_MANY_GROUPS = (
    f"gives more than {MOST_GROUPS:,} groups; choose a path with fewer different values, or select fewer events with"
    " since, type or where"
)


def is_path(group: str) -> bool:
    """Return whether events are grouped by a path such as `body.tool`, rather than by a built-in field."""
    return group.startswith(("body.", "metadata."))


def add_numbers(numbers: Sequence[float]) -> float:
    """Return the sum, which is an exact integer if all the numbers are integers. Raises ValueError on overflow."""
    total = sum(number for number in numbers if isinstance(number, int))
    if not (floats := [number for number in numbers if not isinstance(number, int)]):
        return total
    try:
        return math.fsum([total, *floats])
    except OverflowError:
        message = "the sum is too large for a floating-point number"
        raise ValueError(message) from None

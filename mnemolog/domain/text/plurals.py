"""Format counts with the correct plural, for messages and command output."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import groupby


def format_count(count: int, noun: str) -> str:
    """Format a count, such as `1 memory` or `1,200 memories`. `noun` must be singular, with a regular plural."""
    if count == 1:
        return f"1 {noun}"
    if noun.endswith("y") and not noun.endswith(("ay", "ey", "oy")):
        return f"{count:,} {noun[:-1]}ies"
    if noun.endswith(("s", "x", "ch", "sh")):
        return f"{count:,} {noun}es"
    return f"{count:,} {noun}s"


def make_singular(category: str) -> str:
    """Return the singular of a category in a report, such as `memories` or `usage records`."""
    if category.endswith("ies"):
        return category.removesuffix("ies") + "y"
    return category.removesuffix("s")


def format_ranges(numbers: Sequence[int]) -> str:
    """Format ascending numbers as in "1, 4 to 7"."""
    runs = ([number for _, number in run] for _, run in groupby(enumerate(numbers), lambda pair: pair[1] - pair[0]))
    return ", ".join(f"{run[0]} to {run[-1]}" if len(run) > 1 else str(run[0]) for run in runs)

"""The functions that mutated code calls. The temporary copy has this file as `mnemolog/_probe.py`.

A mutant is *reached* when it would change a value. That is recorded in a memory-mapped file with one byte for each
mutant, so the servers and commands that a test starts can record it too.
"""

from __future__ import annotations

import mmap
import os
from collections import defaultdict
from collections.abc import Callable
from typing import Any

active = int(os.environ.get("MUTANT", "-1"))
"""The number of the mutant that is switched on."""

reached: Any = defaultdict(int)  # a program that a test starts with an empty environment records nothing
if _path := os.environ.get("MUTANTS_REACHED"):
    with open(_path, "r+b") as _file:  # noqa: PTH123 -- some tests check which modules a program imports
        reached = mmap.mmap(_file.fileno(), 0)


def force(value: Any, outcomes: dict[int, bool]) -> Any:
    """Return the value of a condition, or the outcome that the active mutant forces."""
    for number, outcome in outcomes.items():
        if bool(value) is not outcome:
            reached[number] = 1
    return outcomes.get(active, value)


def apply(original: Callable[..., Any], mutated: dict[int, Callable[..., Any]], *operands: Any) -> Any:
    """Apply an operator without side effects, or the active mutant's version of it."""
    result = original(*operands)
    for number, function in mutated.items():
        if not isinstance(result, int | float) or function(*operands) != result:
            reached[number] = 1
    return mutated[active](*operands) if active in mutated else result


def is_on(number: int) -> bool:
    """Return whether a mutant is active."""
    reached[number] = 1
    return number == active


def touch(value: Any, numbers: list[int]) -> Any:
    """Return the value of a constant, and record that the mutants of its members were reached."""
    for number in numbers:
        reached[number] = 1
    return value

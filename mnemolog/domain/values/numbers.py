"""Check whether a JSON number can be stored exactly. Integers always can, but other numbers are stored as doubles."""

from __future__ import annotations

import math
from decimal import ROUND_HALF_DOWN, ROUND_HALF_UP, Context, Decimal

_SAFE_CHARACTERS = 16
"""Decimals up to this length are always exact enough, because a double preserves any 15 significant digits."""
_MOST_DIGITS = 767
"""The maximum number of significant digits in the exact decimal value of a double."""


class InexactNumber(ValueError):
    """A number that would be rounded. The message does not quote it, because dead letters survive erasure."""

    def __init__(self) -> None:
        super().__init__("a number cannot be stored exactly as a 64-bit float; send it as a string")


def parse_or_keep(text: str) -> float | str:
    """Parse a JSON number with a fraction or exponent as a float, or return its text if that would lose digits.

    For example, 0.10000000000000001 is accepted, because that is how some languages print 0.1. But 1.000000000000000001
    stays as text, because it would become 1.0.
    """
    value = float(text)
    if (len(text) <= _SAFE_CHARACTERS and "e" not in text.lower()) or repr(value) == text:
        return value
    digits = text.lower().partition("e")[0].replace(".", "").strip("-0")
    if not digits:
        return value
    if not value or math.isinf(value) or len(digits) > _MOST_DIGITS:
        return text

    # Try several rounding modes, because languages round ties differently, and don't always print the nearest digits.
    contexts = (Context(len(digits), rounding) for rounding in (ROUND_HALF_UP, ROUND_HALF_DOWN))
    spellings = (Decimal(repr(value)), *(context.create_decimal_from_float(value) for context in contexts))
    return value if Decimal(text) in spellings else text


def parse_exact(text: str) -> float:
    """Parse a number like `parse_or_keep`, but raise InexactNumber if it would be rounded."""
    value = parse_or_keep(text)
    if isinstance(value, str):
        raise InexactNumber
    return value

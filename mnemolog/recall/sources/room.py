"""Estimate the size of lines, so that sources only read messages that could fit in the context."""

from __future__ import annotations

from collections.abc import Sequence

from mnemolog.domain.ports.search import RankedMessage
from mnemolog.recall.weights import WEIGHTS

_DATE_TOKENS, _TOKEN_CHARACTERS, _LINE_SHARE = 11, 4, 5


def estimate_line(length: int) -> int:
    """Estimate the tokens in a line whose text has this length."""
    return _DATE_TOKENS + length // _TOKEN_CHARACTERS


def may_leave_room(found: Sequence[RankedMessage], budget: int) -> bool:
    """Return whether there may be room left after the `found` lines, assuming that long ones are shortened."""
    lengths = {hit.message["id"]: len(hit.message["content"]) for hit in found}
    tokens = sum(min(estimate_line(length), budget // _LINE_SHARE) for length in lengths.values())
    return tokens < WEIGHTS.surely_full * budget

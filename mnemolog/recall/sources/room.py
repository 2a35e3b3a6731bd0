"""Estimate the room that lines take, so that a source reads and checks only what may be packed."""

from __future__ import annotations

from collections.abc import Sequence

from mnemolog.domain.ports.search import RankedMessage
from mnemolog.recall.weights import WEIGHTS

_DATE_TOKENS, _TOKEN_CHARACTERS, _LINE_SHARE = 11, 4, 5


def estimate_line(length: int) -> int:
    """Return about how many tokens the line for a text of this length has."""
    return _DATE_TOKENS + length // _TOKEN_CHARACTERS


def may_leave_room(found: Sequence[RankedMessage], budget: int) -> bool:
    """Tell whether some lines may leave room in a budget. Packing cuts a long one to its share."""
    lengths = {hit.message["id"]: len(hit.message["content"]) for hit in found}
    tokens = sum(min(estimate_line(length), budget // _LINE_SHARE) for length in lengths.values())
    return tokens < WEIGHTS.surely_full * budget

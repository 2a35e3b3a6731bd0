"""Shorten texts to a token limit, keeping the start and end of each."""

from __future__ import annotations

import re
from collections.abc import Sequence

from mnemolog.recall.packing.token_count import estimate_tokens

_MOST_TOKEN_CHARACTERS = 9
"""The maximum number of characters that `estimate_tokens` can count as one token."""
_DIGIT_GROUP = re.compile("[0-9]{2,3}")
"""Matches the digit groups that `estimate_tokens` counts as one token."""
_MOST_CACHED_COUNTS = 50_000
_counts: dict[int, int] = {}
"""Caches token counts between turns. It is keyed by hash, so that it retains no erased text."""


def count_tokens(text: str, limit: int) -> int:
    """Count the tokens in a text, or return `limit` + 1 without counting if it is certainly too long.

    Each digit is one token, as for Llama 2, Gemma, Qwen and SmolLM, because windows are meant for such small models.
    """
    if len(text) > limit * _MOST_TOKEN_CHARACTERS:
        return limit + 1

    if (count := _counts.get(hash(text))) is None:
        if len(_counts) >= _MOST_CACHED_COUNTS:
            _counts.clear()
        further_digits = sum(len(group) - 1 for group in _DIGIT_GROUP.findall(text))
        count = _counts[hash(text)] = estimate_tokens(text) + further_digits
    return count


def cut_text(text: str, tokens: int) -> str:
    """Return the text if it fits, or else its start and end with a placeholder between them."""
    length = min(len(text), max(tokens, 0) * _MOST_TOKEN_CHARACTERS)
    while True:
        candidate = keep_ends(text, length)
        if not length or (estimate := count_tokens(candidate, len(candidate))) <= tokens:
            return candidate
        # Shrink in proportion, and by 2% more, so that the next try is likely to fit.
        length = length * tokens * 49 // (estimate * 50)


def keep_ends(text: str, length: int) -> str:
    """Shorten a text that exceeds `length` characters by keeping only its start and end."""
    if len(text) <= length:
        return text
    half = length // 2
    return f"{text[:half]} [… {len(text) - 2 * half:,} characters left out …] {text[len(text) - half :]}"


def share_tokens(sizes: Sequence[int], tokens: int) -> int:
    """Return the highest per-text limit that fits all texts into `tokens`. Short texts leave more room for long ones.

    The sizes 10, 80 and 200 share 100 tokens with a limit of 45: the first keeps its 10, and the others split the rest.
    """
    for place, size in enumerate(sorted(sizes)):
        if size > (share := tokens // (len(sizes) - place)):
            return share
        tokens -= size
    return max(sizes, default=0)

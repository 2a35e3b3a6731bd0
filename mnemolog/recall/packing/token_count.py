"""Estimate an upper bound on a text's token count, without using a tokenizer.

ASCII text is cut into *pieces* of about a token each. Codes and other scripts are counted at a rate per character.

The lengths and rates were tuned against OpenAI's `cl100k_base` and `o200k_base`, which count 80 to 95% of the estimate
for English chat. Lowering the estimate would let contexts exceed their budgets. The bound holds for a block of lines,
but a single line of rare words can exceed it.
"""

from __future__ import annotations

import math
import re

_ENGLISH = re.compile(r" (?:the|and|to|of|you|I|my|that|it|for|with|is|this|have|has|are|your|at|be|from|what|she)\b")
_ENGLISH_CHARACTERS = 60
"""A text is treated as English if, on average, it has a common English word within this many characters."""

_CODES = re.compile(r"\b(?=[A-Za-z]{0,12}\d+[A-Za-z]|[A-Za-z]{20})[A-Za-z\d]{6,}", re.ASCII)
"""Matches strings that look like keys, hashes or Base64, such as "9f86d081"."""

_OTHER_PIECES = r"| ?[A-Z]{1,2}|[0-9]{1,3}| ?[!-/:-@\[-`{-~]| (?![^\x00-\x7f])|[\x00-\x1f]"
"""The alternatives shared by the two patterns below.

In order: one or two capitals, up to three digits, a punctuation mark, a space unless non-ASCII text follows, and a
control character such as a line break.
"""
_ENGLISH_PIECES = re.compile(rf"'(?:[stdm]|ll|re|ve)\b| ?[A-Z][a-z]{{1,5}}| [a-z]{{1,8}}|[a-z]{{1,4}}{_OTHER_PIECES}")
"""Splits English text into roughly token-sized pieces, as in `We|'ll| reconsid|er`."""
_FOREIGN_PIECES = re.compile(rf" ?[A-Za-z][a-z]{{1,2}}| ?[a-z]{_OTHER_PIECES}")
"""Other languages are split into shorter pieces, because tokenizers know fewer of their words: `Gut|en| Tag`."""
_CONSONANTS = re.compile("[bcdfgjklmnpqvwxz]{3}|[jqvz][b-df-hj-np-tv-xz]|[b-df-hk-mp-tv-xz][jqxz]")
"""Unusual consonant clusters such as "pkg" are rare in a tokenizer's vocabulary, so each costs an extra token."""

_CODE_RATE = 0.8
"""Tokens per character for text that matches `_CODES`."""
_SCRIPT_RATES = [
    (re.compile(f"[{characters}]+"), rate)
    for characters, rate in (
        ("\u0410-\u044f", 0.7),  # the Russian alphabet
        # Latin-1, dashes, curly quotes, the ellipsis, and Chinese punctuation
        ("\u00a0-\u00ff\u2013\u2014\u2018-\u201d\u2026\u3001\u3002\uff01\uff0c\uff1a\uff1f", 1.0),
        ("\u0370-\u03ff\u0600-\u06ff\u0e00-\u0e7f\u3040-\u30ff", 1.2),  # Greek, Arabic, Thai, kana
        ("\u0100-\u024f\u0590-\u05ff\u0900-\u097f\u1e00-\u1eff", 1.5),  # more Latin, Hebrew, Devanagari
        ("\u4e00-\u9fff\uac00-\ud7af", 1.7),  # Chinese, Korean
    )
]
"""Tokens per character for each script. Other characters count as one token per byte, which is the maximum."""
_ASCII = re.compile("[\x00-\x7f]+")

_MOST_CACHED_TEXTS = 4_096
_estimates: dict[int, int] = {}
"""Keyed by hash, so that erased text does not stay in memory."""


def estimate_recurring(text: str) -> int:
    """A cached `estimate_tokens`. Most lines in a context also appeared in an earlier one."""
    key = hash(text)
    if (tokens := _estimates.get(key)) is None:
        if len(_estimates) >= _MOST_CACHED_TEXTS:
            _estimates.clear()
        tokens = _estimates[key] = estimate_tokens(text)
    return tokens


def estimate_tokens(text: str) -> int:
    """Estimate an upper bound on the token count for common tokenizers."""
    rest = _CODES.sub("", text)
    tokens = _CODE_RATE * (len(text) - len(rest))

    is_english = len(_ENGLISH.findall(rest)) * _ENGLISH_CHARACTERS >= len(rest)
    tokens += len((_ENGLISH_PIECES if is_english else _FOREIGN_PIECES).findall(rest)) + len(_CONSONANTS.findall(rest))

    # Each script is removed once it is counted, so that only characters without a rate remain.
    if not rest.isascii():
        rest = _ASCII.sub("", rest)
        for script, rate in _SCRIPT_RATES:
            other_scripts = script.sub("", rest)
            tokens += rate * (len(rest) - len(other_scripts))
            rest = other_scripts
        tokens += len(rest.encode())
    return math.ceil(tokens)

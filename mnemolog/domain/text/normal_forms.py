"""Unicode normalisation that avoids quadratic running time.

`unicodedata.normalize` orders combining marks with insertion sort while holding the GIL, so we presort long runs of
marks, which does not change the result. Very long texts are composed in slices, so that other threads can run in
between.
"""

from __future__ import annotations

import re
import unicodedata
from collections.abc import Iterator
from itertools import groupby
from typing import Literal

# Matches long runs that may be combining marks: non-word characters, plus two half-width Japanese signs that decompose
# into marks.
_POSSIBLE_MARKS = re.compile(r"[\W\uff9e\uff9f]{64,}")
_Form = Literal["NFC", "NFD", "NFKC", "NFKD"]
_DECOMPOSED: dict[_Form, _Form] = {"NFC": "NFD", "NFD": "NFD", "NFKC": "NFKD", "NFKD": "NFKD"}
_SLICE_CHARACTERS = 50_000
SPACE = re.compile(" ")
"""Spaces are safe split points, because they end words and never combine with the previous character."""


def normalize_unicode(form: _Form, text: str) -> str:
    """Normalise like `unicodedata.normalize`, but never in quadratic time. Use this for all untrusted text."""
    if text.isascii():
        return text
    if len(text) > _SLICE_CHARACTERS:
        # Decompose first and then split at spaces, since one character can expand to as many as 18, including spaces.
        starts = range(0, len(text), _SLICE_CHARACTERS)
        text = "".join(_normalize_slice(_DECOMPOSED[form], text[start : start + _SLICE_CHARACTERS]) for start in starts)
        return "".join(_normalize_slice(form, part) for part in iterate_slices(text, SPACE))
    return _normalize_slice(form, text)


def iterate_slices(text: str, border: re.Pattern[str]) -> Iterator[str]:
    """Split a long text into slices that end where `border` matches. Short texts are yielded whole.

    `re`, `unicodedata` and `str` hold the GIL for a whole call, so threads must process one slice at a time.
    """
    start = 0
    while len(text) - start > _SLICE_CHARACTERS and (end := border.search(text, start + _SLICE_CHARACTERS)):
        yield text[start : end.start()]
        start = end.start()
    yield text[start:]


def _normalize_slice(form: _Form, text: str) -> str:
    return unicodedata.normalize(form, _POSSIBLE_MARKS.sub(lambda run: _sort_marks(_DECOMPOSED[form], run[0]), text))


def _sort_marks(form: _Form, run: str) -> str:
    characters = "".join(unicodedata.normalize(form, character) for character in run)
    groups = groupby(characters, key=lambda character: unicodedata.combining(character) > 0)
    return "".join("".join(sorted(group, key=unicodedata.combining)) for _, group in groups)

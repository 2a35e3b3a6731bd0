"""Unicode normalisation that avoids quadratic running time.

`unicodedata.normalize` orders the combining marks on a letter by insertion sort, while holding the GIL. Long runs of
marks are therefore sorted beforehand, which does not change the result.
"""

from __future__ import annotations

import re
import unicodedata
from itertools import groupby
from typing import Literal

# Combining marks are never word characters. Two half-width Japanese signs are, and decompose into marks.
_POSSIBLE_MARKS = re.compile(r"[\W\uff9e\uff9f]{64,}")


def normalize_unicode(form: Literal["NFC", "NFD", "NFKC", "NFKD"], text: str) -> str:
    """Normalise like `unicodedata.normalize`, but never in quadratic time. Use this for all untrusted text."""
    if text.isascii():
        return text
    decomposed: Literal["NFD", "NFKD"] = "NFKD" if "K" in form else "NFD"
    return unicodedata.normalize(form, _POSSIBLE_MARKS.sub(lambda run: _sort_marks(decomposed, run[0]), text))


def _sort_marks(form: Literal["NFD", "NFKD"], run: str) -> str:
    characters = "".join(unicodedata.normalize(form, character) for character in run)
    groups = groupby(characters, key=lambda character: unicodedata.combining(character) > 0)
    return "".join("".join(sorted(group, key=unicodedata.combining)) for _, group in groups)

"""Normalise text and split it into words, consistently for searches, phrases, echoes and word frequencies.

1. Case, accents, optional marks (the vowels of Arabic and Hebrew) and invisible characters are ignored: `Müller` equals
   `MULLER`. Digits from all scripts are equivalent.
2. A word is a run of letters, digits and marks, such as Hindi, Tamil or Thai vowel signs.
3. Scripts without word spacing or with attached suffixes (such as Chinese, Japanese, Thai and Korean) are *unspaced*. A
   run of such a script is separated from its neighbours, and callers split it as needed.
"""

from __future__ import annotations

import re
import unicodedata
from functools import cache

from mnemolog.domain.text.normal_forms import SPACE, iterate_slices, normalize_unicode

HAN = "\u3400-\u4dbf\u4e00-\u9fff"
"""Chinese characters, for use in a regex character class."""
UNSPACED_RANGES = (
    (0x0E00, 0x0EFF),  # Thai, Lao
    (0x1000, 0x109F),  # Burmese
    (0x1780, 0x17FF),  # Khmer
    (0x3005, 0x3007),
    (0x3040, 0x30FF),  # Japanese
    (0x3400, 0x4DBF),
    (0x4E00, 0x9FFF),  # Chinese characters
    (0xAC00, 0xD7AF),  # Korean
)
UNSPACED = "".join(f"{chr(first)}-{chr(last)}" for first, last in UNSPACED_RANGES)
"""The scripts that are written without spaces, for use in a regex character class."""
_UNSPACED_CHARACTER = re.compile(f"[{UNSPACED}]")
_RANGES_WITH_MARKS = range(0x0300, 0x3100), range(0xA640, 0xAC00), range(0xFB00, 0xFE30)
_ASCII_WORD = re.compile("[0-9A-Za-z]+")
_ASCII_RUN = re.compile(f"()({_ASCII_WORD.pattern})")
"""The empty first group makes `findall` return pairs in the same format as `find_runs`."""
_OPTIONAL = re.compile(
    "[\u0300-\u036f"  # accents
    "\u0591-\u05bd\u05bf\u05c1\u05c2\u05c4\u05c5\u05c7"  # Hebrew vowels and cantillation
    "\u0610-\u061a\u0640\u064b-\u065f\u0670\u06d6-\u06ed\u0730-\u074a"  # Arabic and Syriac vowels, tatweel
    "\u093c"  # nukta
    "\u00ad\u200c-\u200f\u202a-\u202e\u2060\u2066-\u2069\ufe00-\ufe0f\ufeff]+"  # invisible
)
_VARIANTS = str.maketrans(
    {"ø": "o", "ł": "l", "đ": "d", "ħ": "h", "æ": "ae", "œ": "oe", "\u0131": "i", "\u2212": "-", "\u2010": "-"}
    | {"\u0671": "\u0627", "\u06cc": "\u064a", "\u0649": "\u064a", "\u06a9": "\u0643"}  # forms of alef, yeh and kaf
)
"""Characters that Unicode's decomposition does not reduce to their plain forms."""
_OTHER_DIGIT = re.compile(r"(?![0-9])\d")
"""A digit of any script other than ASCII."""


def normalize_text(text: str) -> str:
    """Normalise a text by removing the differences that comparisons ignore."""
    if not text.isascii():
        text = "".join(map(_fold_decomposed, iterate_slices(normalize_unicode("NFKD", text), SPACE)))
    return text.lower().replace("\0", " ")


def _fold_decomposed(text: str) -> str:
    plain = normalize_unicode("NFKC", _OPTIONAL.sub("", text.casefold())).translate(_VARIANTS)
    return _OTHER_DIGIT.sub(lambda digit: str(int(digit[0])), plain)


def is_word_character(character: str) -> bool:
    """Return whether a character is a letter, a digit or a mark."""
    return character.isalnum() or unicodedata.category(character)[0] == "M"


def is_unspaced(word: str) -> bool:
    """Return whether a word is in an unspaced script."""
    return _UNSPACED_CHARACTER.match(word) is not None


def find_runs(folded_text: str) -> list[tuple[str, str]]:
    """Split a text into words.

    Runs of unspaced scripts are returned as `(run, "")`, and other words as `("", word)`.
    """
    if folded_text.isascii():
        return _ASCII_RUN.findall(folded_text)
    runs = []
    for part in iterate_slices(folded_text, SPACE):
        runs += _compile_run_pattern().findall(part)
    return runs


def find_words(folded_text: str) -> list[str]:
    """Return the words of a text. A run of an unspaced script counts as one."""
    if folded_text.isascii():
        return _ASCII_WORD.findall(folded_text)
    return [unspaced or word for unspaced, word in find_runs(folded_text)]


def extract_letters(text: str) -> str:
    """Return a text's normalised words, concatenated."""
    return "".join(find_words(normalize_text(text)))


@cache
def _compile_run_pattern() -> re.Pattern[str]:
    """Compile the pattern for runs and words. Python's word class excludes marks, so they are listed explicitly."""
    others = [character for codes in _RANGES_WITH_MARKS for character in map(chr, codes) if not character.isalnum()]
    marks = "".join(character for character in others if is_word_character(character) and not is_unspaced(character))
    signs = "".join(character for character in others if is_unspaced(character) and not is_word_character(character))
    # Group 1 is a run of an unspaced script, without its punctuation (`signs`). Group 2 is any other word.
    return re.compile(f"((?:(?![{signs}])[{UNSPACED}])++)|((?:[^\\W_{UNSPACED}]++|[{marks}])++)")


def fold_text(text: str) -> str:
    """Normalise a text for comparison, ignoring case and spacing."""
    return " ".join(text.casefold().split())


QUESTION_MARK = re.compile("[?\uff1f\u061f\u037e]|;(?<=[\u0386-\u03ce]{2};)")
"""The Greek question mark is typed as a semicolon, so match that after a Greek word."""


def has_question(text: str) -> bool:
    """Return whether a text has a question mark."""
    return "?" in text or (not text.isascii() and QUESTION_MARK.search(text) is not None)

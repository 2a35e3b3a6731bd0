"""Find a phrase in a text, ignoring differences in case, line breaks, hyphens and quotation marks.

A text *resembles* a phrase if it contains the phrase with different accents, punctuation or grouping of digits.
"""

from __future__ import annotations

import json
import re

from mnemolog.domain.text.normal_forms import iterate_slices, normalize_unicode
from mnemolog.projections.words.splitting import HAN, UNSPACED, extract_letters, find_words, normalize_text

_QUOTATION_MARK = re.compile("['`\u00ab\u00b4\u00bb\u02bc\u2018-\u201f\u2032\u2033\u2039\u203a\u300c-\u300f]")
"""Apostrophes, backticks, guillemets, curly quotes, primes and CJK corner brackets."""
_HYPHEN = re.compile("[\u2010-\u2015\u2212]")
"""Unicode's hyphens and dashes, and the minus sign."""
_INVISIBLE = re.compile("[\u00ad\u200b-\u200f\u2060\ufeff]")
"""The soft hyphen, zero-width characters, direction marks and the byte order mark."""
_QUOTED_LINE = re.compile(r"(?<=[\r\n])(?:[ \t]*+>)++")
"""Matches the `>` that prefixes quoted lines in email and Markdown."""
_BROKEN_WORD = re.compile(r"(?<=\w)[-\u00ad\u2010-\u2015][ \t]*+[\r\n]\s*+")
"""A hyphen that follows a word at the end of a line, with the line break and the next indentation."""
_SPACES = re.compile(r"\s+")
_UNSPACED = f'["\u3001\u3002\u3040-\u30ff{HAN}]'
_OPTIONAL_SPACE = re.compile(f" (?={_UNSPACED})|(?<={_UNSPACED}) ")
"""Matches spaces to ignore: next to quotation marks, as in French, and next to Chinese or Japanese characters."""
_JSON_ESCAPE = re.compile(r'(?<!\\)\\++(u[0-9a-fA-F]{4}|[nrt"])')
"""Matches a JSON escape, including the extra backslashes of nested JSON strings."""
_OPTIONAL_BORDER = re.compile(f" (?=[0-9{UNSPACED}])|(?<=[0-9{UNSPACED}]) ")
"""Matches a space next to a digit or an unspaced script, so that "12 34" resembles "1234"."""
_WITHIN_WORD = re.compile(r"(?<=\w)\w")
"""Where to split a long text. A split between two letters cannot affect its layout."""
_ASCII_SIGNS = bytes(code for code in range(128) if not chr(code).isalnum())
_LEAST_JOINED_CHARACTERS = 4
"""Without punctuation, a shorter phrase matches too many texts: "3.5" would match "1357"."""


class Phrase:
    """A text to look for."""

    def __init__(self, text: str) -> None:
        # The phrase after one and two rounds of JSON encoding, without the enclosing quotes.
        escaped = {json.dumps(text, ensure_ascii=only_ascii)[1:-1] for only_ascii in (False, True)}
        escaped_twice = {json.dumps(spelling, ensure_ascii=False)[1:-1] for spelling in escaped}

        self._folded = _fold_case(text)
        self._readings = _list_readings(self._folded)
        self._ascii_letters = _keep_ascii_letters(self._folded)
        self._in_json = {_fold_case(spelling) for spelling in escaped | escaped_twice}
        self._plain_readings = {plain for plain in map(normalize_text, self._readings) if plain.strip()}
        self._joined = _join_words(text)
        self._letters = extract_letters(text)

    def is_in(self, text: str) -> bool:
        """Return whether a text contains the phrase."""
        folded = _fold_case(text)
        return self._folded in folded or self._is_loosely_in(folded)

    def is_in_json(self, text: str) -> bool:
        """Return whether JSON contains the phrase, including in nested JSON strings."""
        folded = _fold_case(text)
        if any(spelling in folded for spelling in self._in_json):
            return True
        return self._is_loosely_in(_fold_case(_decode_escapes(text)))

    def resembles(self, text: str) -> bool:
        """Return whether a text contains a variant spelling of the phrase. The text may be JSON."""
        text = _decode_escapes(text)
        if self._letters not in extract_letters(text):  # A cheap filter before the slower steps.
            return False

        readings = {normalize_text(reading) for reading in _list_readings(_fold_case(text))}
        if any(phrase in reading for reading in readings for phrase in self._plain_readings):
            return True

        is_long = len(self._joined) >= _LEAST_JOINED_CHARACTERS
        return is_long and any(self._joined in _join_words(reading) for reading in readings)

    def _is_loosely_in(self, folded: str) -> bool:
        """Return whether a case-folded text contains the phrase, ignoring layout."""
        # Compare just the letters and digits first, which cheaply rules out most texts.
        if self._ascii_letters not in _keep_ascii_letters(folded):
            return False
        return any(phrase in text for text in _list_readings(folded) for phrase in self._readings)


def _fold_case(text: str) -> str:
    """Case-fold a text. All four dotted and dotless forms of i become one letter, as Turkish pairs them differently."""
    folded = normalize_unicode("NFKC", text.replace("\u00b4", "'")).casefold()
    return folded.replace("i\u0307", "i").replace("\u0131", "i")


def _keep_ascii_letters(text: str) -> bytes:
    return text.encode("ascii", "ignore").translate(None, _ASCII_SIGNS)


def _list_readings(text: str) -> set[str]:
    """Return the possible normalized forms of a text, with its layout removed.

    A hyphen at the end of a line may be part of the word, or may just mark a line break.
    """
    variants = {text}
    if "\n" in text or "\r" in text:
        parts = [_QUOTED_LINE.sub("", part) for part in iterate_slices(text, _WITHIN_WORD)]
        variants |= {"".join(_BROKEN_WORD.sub(hyphen, part) for part in parts) for hyphen in ("-", "")}
    readings = map(_fold_layout, variants)
    # Drop blank results, which would match almost anything.
    return {reading for reading in readings if reading.strip()}


def _fold_layout(text: str) -> str:
    return "".join(map(_fold_slice, iterate_slices(text, _WITHIN_WORD)))


def _fold_slice(text: str) -> str:
    plain = _QUOTATION_MARK.sub('"', _HYPHEN.sub("-", _INVISIBLE.sub("", text)))
    return _OPTIONAL_SPACE.sub("", _SPACES.sub(" ", plain))


def _join_words(text: str) -> str:
    """Normalize a text and join its words with single spaces. Spaces next to digits or unspaced scripts are dropped."""
    return _OPTIONAL_BORDER.sub("", " ".join(find_words(normalize_text(text))))


def _decode_escapes(text: str) -> str:
    return _JSON_ESCAPE.sub(lambda escape: str(json.loads(f'"\\{escape[1]}"')), text)

"""Find a phrase in a text, whatever its case, its line breaks and its quotation marks."""

from __future__ import annotations

import json
import re

from mnemolog.domain.normal_forms import normalize_unicode
from mnemolog.projections.words.terms import HAN

_QUOTATION_MARK = re.compile("['`\u00ab\u00b4\u00bb\u02bc\u2018-\u201f\u2032\u2033\u2039\u203a\u300c-\u300f]")
_SPACES = re.compile(r"\s+")
_UNSPACED = f'["\u3001\u3002\u3040-\u30ff{HAN}]'
_OPTIONAL_SPACE = re.compile(f" (?={_UNSPACED})|(?<={_UNSPACED}) ")
"""French puts spaces inside quotation marks, and Chinese and Japanese break their lines anywhere."""
_JSON_ESCAPE = re.compile(r'(?<!\\)\\++(u[0-9a-fA-F]{4}|[nrt"])')
"""JSON in a string of JSON has more than one backslash."""


class Phrase:
    """A text to look for."""

    def __init__(self, text: str) -> None:
        escaped = {json.dumps(text, ensure_ascii=only_ascii)[1:-1] for only_ascii in (False, True)}
        escaped_twice = {json.dumps(spelling, ensure_ascii=False)[1:-1] for spelling in escaped}
        self._folded = _fold_case(text)
        self._loose = _fold_layout(self._folded)
        self._in_json = {_fold_case(spelling) for spelling in escaped | escaped_twice}

    def is_in(self, text: str) -> bool:
        """Tell whether a text contains the phrase."""
        folded = _fold_case(text)
        return self._folded in folded or self._loose in _fold_layout(folded)

    def is_in_json(self, text: str) -> bool:
        """Tell whether JSON contains the phrase, also in a string that is JSON in turn."""
        folded = _fold_case(text)
        if any(spelling in folded for spelling in self._in_json):
            return True
        return self._loose in _fold_layout(_fold_case(_JSON_ESCAPE.sub(_decode_escape, text)))


def _fold_case(text: str) -> str:
    return normalize_unicode("NFKC", text.replace("\u00b4", "'")).casefold()


def _fold_layout(text: str) -> str:
    return _OPTIONAL_SPACE.sub("", _SPACES.sub(" ", _QUOTATION_MARK.sub('"', text)))


def _decode_escape(escape: re.Match[str]) -> str:
    return str(json.loads(f'"\\{escape[1]}"'))

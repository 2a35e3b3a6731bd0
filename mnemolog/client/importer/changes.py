"""Distinguish content that was removed from a rule from formatting changes, such as a new label or less markup."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterable

from mnemolog.client.importer.units.unit import PART_NAME

_MARKUP = re.compile(r"</?[A-Za-z][^<>]{0,500}+>|(?<=\])\([^()\s]{0,500}+\)|^[ \t]*+\d{1,3}[.)] ", re.MULTILINE)
_BORDER = re.compile(r"(?<=[.!?])\s|(?<=。)|[:;]\s| [/>] |[\n|]|<!--|-->|%%|:::\w*+|[{}\[\]]")
"""Matches the end of a sentence, line, label or cell, and the delimiters of comments, admonitions and links."""
_TOKEN = re.compile(r"[^\W_]++|[.。$€£¥%]")
"""Full stops are tokens, so that "It is free." does not match inside "It is free for members."."""


class NewWording:
    """The text added by an import, used to find out what was removed from a page."""

    def __init__(self, texts: Iterable[tuple[str, str]]) -> None:
        """`texts` contains (page origin, text) pairs."""
        self._texts: dict[str, list[str]] = defaultdict(list)
        for origin, text in texts:
            self._texts[origin].append(text)
        self._tokens: dict[str, str] = {}

    def find_lost(self, origin: str, old_text: str) -> str:
        """Return the parts of an old text that no longer appear on its page, one per line."""
        if origin not in self._tokens:
            self._tokens[origin] = "\n".join(_join_tokens(_MARKUP.sub(" ", text)) for text in self._texts[origin])
        new_tokens = self._tokens[origin]

        parts = (part.strip() for part in _BORDER.split(_MARKUP.sub(" ", PART_NAME.sub("", old_text))))
        return "\n".join(part for part in parts if _TOKEN.search(part) and _join_tokens(part) not in new_tokens)


def _join_tokens(text: str) -> str:
    return f" {' '.join(_TOKEN.findall(text.casefold()))} "

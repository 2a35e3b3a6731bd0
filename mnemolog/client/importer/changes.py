"""Tell what a rule no longer says from a mere change of its form, such as a new label or less markup."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterable

from mnemolog.client.importer.units.unit import PART_NAME

_MARKUP = re.compile(r"</?[A-Za-z][^<>]{0,500}+>|(?<=\])\([^()\s]{0,500}+\)|^[ \t]*+\d{1,3}[.)] ", re.MULTILINE)
"""A tag such as `<TabItem value="de">`, a link's target, or the number of a list's item."""
_BORDER = re.compile(r"(?<=[.!?])\s|(?<=。)|[:;]\s| [/>] |[\n|]|<!--|-->|%%|:::\w*+|[{}\[\]]")
"""The end of a sentence, line, label or cell, or a delimiter of a comment, an admonition or a link."""
_TOKEN = re.compile(r"[^\W_]++|[.。$€£¥%]")
"""The full stop counts, so that "It is free." is no part of "It is free for members."."""


class NewWording:
    """The texts that an import has added."""

    def __init__(self, texts: Iterable[tuple[str, str]]) -> None:
        """Take each text after the origin of its page."""
        self._texts: dict[str, list[str]] = defaultdict(list)
        for origin, text in texts:
            self._texts[origin].append(text)
        self._tokens: dict[str, str] = {}

    def find_lost(self, origin: str, old_text: str) -> str:
        """Return the sentences and labels of an old text that the new texts of its page lack, one on each line."""
        if origin not in self._tokens:
            self._tokens[origin] = "\n".join(_join_tokens(_MARKUP.sub(" ", text)) for text in self._texts[origin])
        new_tokens = self._tokens[origin]

        parts = (part.strip() for part in _BORDER.split(_MARKUP.sub(" ", PART_NAME.sub("", old_text))))
        return "\n".join(part for part in parts if _TOKEN.search(part) and _join_tokens(part) not in new_tokens)


def _join_tokens(text: str) -> str:
    return f" {' '.join(_TOKEN.findall(text.casefold()))} "

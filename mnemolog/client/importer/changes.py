"""Tell what a rule no longer says from a mere change of its form, such as a new label or less markup."""

from __future__ import annotations

import re
from collections.abc import Iterable

_MARKUP = re.compile(r"</?[A-Za-z][^<>]{0,500}+>|(?<=\])\([^()\s]{0,500}+\)|^[ \t]*+\d{1,3}[.)] ", re.MULTILINE)
"""A tag such as `<TabItem value="de">`, a link's target, or the number of a list's item."""
_BORDER = re.compile(r"(?<=[.!?])\s|(?<=。)|[:;]\s| [>\u203a] |[\n|]|<!--|-->|%%|:::\w*+|[{}\[\]]")
"""The end of a sentence, line, label or cell, or an edge of a comment, an admonition or a link."""
_TOKEN = re.compile(r"[^\W_]++|[.。$€£¥%]")
"""The full stop counts, so that "It is free." is no part of "It is free for members."."""


class NewWording:
    """The texts that an import has added."""

    def __init__(self, texts: Iterable[str]) -> None:
        self._tokens = "\n".join(_join_tokens(_MARKUP.sub(" ", text)) for text in texts)

    def find_lost(self, old_text: str) -> str:
        """Return the sentences and labels of an old text that none of the new texts has, one on each line."""
        parts = (part.strip() for part in _BORDER.split(_MARKUP.sub(" ", old_text)))
        return "\n".join(part for part in parts if _TOKEN.search(part) and _join_tokens(part) not in self._tokens)


def _join_tokens(text: str) -> str:
    return f" {' '.join(_TOKEN.findall(text.casefold()))} "

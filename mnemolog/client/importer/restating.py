"""Match stored memories to units that differ only in form, such as emphasis or file name.

A memory's pin, correction or retirement carries over to its new forms.

A *unit* is the part of a page that becomes one memory, and its *key* is the hash of its text. A page's *origin* is a
hash of its path.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterable, Mapping
from typing import NamedTuple

from mnemolog.client.importer.items import ORIGIN, Page
from mnemolog.client.importer.units.unit import PART_NAME, Unit
from mnemolog.client.models import Entry
from mnemolog.domain.text.page_subjects import name_subject

_WORD = re.compile(r"[^\W_]+")
_WORD_OR_SIGN = re.compile(r"[^\W_]+|[^\s_*`]")  # a word, or any symbol except Markdown's emphasis and code markers


class Restatements:
    """Compares stored memories with an import's units, which are grouped by page and key."""

    def __init__(self, units: Mapping[Page, Mapping[str, Unit]], stored: Iterable[Entry]) -> None:
        self._origins = {page.origin for page in units}
        self._stored_keys = {entry.key for entry in stored}

        # Index the parts of each page by two versions of their text: with and without the file name.
        self._by_text: defaultdict[str, list[str]] = defaultdict(list)
        self._by_unnamed_text: defaultdict[str, list[str]] = defaultdict(list)
        for key, unit in (pair for page_units in units.values() for pair in page_units.items()):
            self._by_text[remove_layout(unit.text)].append(key)
            if unit.folder:
                self._by_text[remove_layout(unit._replace(folder="").text)].append(key)
            self._by_unnamed_text[remove_layout(unit._replace(name="").text)].append(key)

    def find(self, entry: Entry) -> list[str]:
        """Return the keys of a memory's reformatted versions, or nothing if its content was changed or removed."""
        if keys := self._by_text.get(remove_layout(entry.text)):
            return keys
        if entry.metadata[ORIGIN] in self._origins:
            return []

        # The memory's file may have been renamed, so look for the same text without the file name.
        text = entry.text.removeprefix(name_subject(str(entry.metadata.get("source")))).lstrip(" /:")
        return [key for key in self._by_unnamed_text.get(remove_layout(text), ()) if key not in self._stored_keys]


class Line(NamedTuple):
    """A line of a unit's body, with its page's origin and its innermost heading."""

    origin: str
    section: str
    text: str


def list_lines(text: str, metadata: Mapping[str, object]) -> list[Line]:
    """Return the lines of a unit that contain words."""
    origin, section = metadata.get(ORIGIN), metadata.get("section")
    body = PART_NAME.sub("", remove_headings(text, section))
    return [Line(str(origin), str(section), line) for line in body.splitlines() if _WORD.search(line)]


def remove_headings(text: str, section: object) -> str:
    """Return the body of a memory whose innermost heading is `section`."""
    return text.split(f"{section}: ", 1)[-1] if section else text


def remove_layout(text: str) -> str:
    """Remove emphasis and layout from a text. Symbols are kept, because `< 5` and `> 5` are different rules."""
    return " ".join(_WORD_OR_SIGN.findall(PART_NAME.sub("", text)))

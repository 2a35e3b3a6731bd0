"""Find the units that say what a stored note says, in another form: other emphasis, a renamed file, a newer reader.

What somebody has decided about the note, by a pin, a correction or its retirement, also holds for its new forms.
"""

from __future__ import annotations

import html
import re
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from typing import TYPE_CHECKING, NamedTuple

from mnemolog.client.importer.items import ORIGIN, Page
from mnemolog.client.importer.markup.comments import VisibleText
from mnemolog.client.models import Entry
from mnemolog.domain.notes import name_subject

if TYPE_CHECKING:
    from mnemolog.client.importer.readers.handbook import Unit

FORM = "form"
"""Metadata of a shared note: the version of the reader that has made it. Notes of releases up to 0.6.0 lack it."""
CURRENT_FORM = 2
_WORD = re.compile(r"[^\W_]+")
_WORD_OR_SIGN = re.compile(r"[^\W_]+|[^\s_*`]")
_TAG = re.compile(r"</?[A-Za-z][^<>]*+>")
_ADDED = re.compile(
    r"^[ \t>\[]*+\d++[.)] |(?<=\])\([^()\s]*+\)|\((?:https?:|mailto:|incomplete: part )[^()]*+\)|^…\w*+", re.MULTILINE
)
"""What a reader may add to the words of a page: a step's number, a link's address, and the marks of a part."""


class Restatement(NamedTuple):
    """The `keys` of a note's new forms, of which mere markup has none. If it `is_merged`, they also say more."""

    keys: Sequence[str]
    is_merged: bool = False


class Restatements:
    """Compares stored notes with the units of an import, which are given by page and key."""

    def __init__(self, units: Mapping[Page, Mapping[str, Unit]], stored: Iterable[Entry]) -> None:
        self._units = units
        self._pages = {page.origin: page for page in units}
        self._page_words: dict[Page, str] = {}
        self._hidden_words: dict[Page, str] = {}

        self._stored_keys = set()
        self._old_words: defaultdict[object, set[str]] = defaultdict(set)
        for entry in stored:
            if not entry.retired:
                self._stored_keys.add(entry.key)
            if FORM not in entry.metadata:
                self._old_words[entry.metadata.get(ORIGIN)].update(_WORD.findall(entry.text))

        self._by_text: defaultdict[str, list[str]] = defaultdict(list)
        self._by_unnamed_text: defaultdict[str, list[str]] = defaultdict(list)
        self._by_former_text: defaultdict[str, list[str]] = defaultdict(list)
        for key, unit in (pair for page_units in units.values() for pair in page_units.items()):
            self._by_text[_fold(unit.text)].append(key)
            if unit.folder:
                self._by_text[_fold(unit._replace(folder="").text)].append(key)
            self._by_unnamed_text[_fold(unit._replace(name="").text)].append(key)
            self._by_former_text[_fold(unit._replace(name="", containers=(), folder="").text)].append(key)

    def find(self, entry: Entry) -> Restatement | None:
        """Return the new forms of a note, or None if its content has changed or gone."""
        page = self._pages.get(entry.metadata[ORIGIN])
        if keys := self._by_text.get(_fold(entry.text)):
            return Restatement(keys)

        if FORM not in entry.metadata:
            if keys := self._by_former_text.get(_fold(entry.text)):
                return Restatement(keys)
            return self._find_regrouped(entry, page) if page else None

        if page is not None:
            return None
        # Its file may have been renamed.
        text = entry.text.removeprefix(name_subject(str(entry.metadata.get("source")))).lstrip(" /:")
        keys = [key for key in self._by_unnamed_text.get(_fold(text), ()) if key not in self._stored_keys]
        return Restatement(keys) if keys else None

    def select_hidden(self, entry: Entry, lost_text: str) -> str:
        """Return the lost words that only a restated note's comments had. The rest was markup or a file's name."""
        page = self._pages.get(entry.metadata[ORIGIN])
        if page is None:
            return ""
        if page not in self._hidden_words:
            self._hidden_words[page] = "\n".join(map(_join_words, VisibleText("\n".join(page.lines)).comments))

        hidden_lines = [line for line in lost_text.splitlines() if _join_words(line) in self._hidden_words[page]]
        shown_text = entry.text
        for line in hidden_lines:
            shown_text = shown_text.replace(line, " ")
        shown_words = set(_WORD.findall(shown_text))
        return _WORD.sub(lambda word: "" if word[0] in shown_words else word[0], "\n".join(hidden_lines))

    def _find_regrouped(self, entry: Entry, page: Page) -> Restatement | None:
        """Return the new forms of a note in which an earlier reader has left markup, if its page still has it."""
        section = entry.metadata.get("section")
        body = entry.text.split(f"{section}: ", 1)[-1] if section else entry.text
        lines = [str(section or ""), *body.replace("(one row of a table)", "\n").split("\n")]
        if not all(self._has_line(page, line) for line in lines):
            return None

        words, all_words = _WORD.findall(body), set(_WORD.findall(entry.text))
        units = self._units[page]
        nearby = [key for key, unit in units.items() if all_words.issuperset(_WORD.findall(" ".join(unit.headings)))]
        bodies = {key: _WORD.findall(units[key].body) for key in nearby}
        parts = [key for key in nearby if bodies[key] and _is_subsequence(bodies[key], words)]
        if parts:
            depth = max(len(units[key].headings) for key in parts)
            return Restatement([key for key in parts if len(units[key].headings) == depth])

        shared = {key: len(set(words).intersection(bodies[key])) for key in nearby}
        best = max(shared, key=shared.__getitem__, default=None)
        if best is None or 2 * shared[best] <= len(set(words)):
            return Restatement([])

        is_extended = _is_subsequence(words, bodies[best]) and not self._old_words[page.origin].issuperset(bodies[best])
        return None if is_extended else Restatement([best], is_merged=True)

    def _has_line(self, page: Page, line: str) -> bool:
        if page not in self._page_words:
            source = "\n".join(page.lines)
            texts = [source, html.unescape(_TAG.sub(" ", source)), *(unit.body for unit in self._units[page].values())]
            self._page_words[page] = "\n".join(map(_join_words, texts))

        forms = (line, _TAG.sub("", VisibleText(line).text))
        return any(_join_words(form) in self._page_words[page] for form in forms)


def _fold(text: str) -> str:
    """Return a text without emphasis and layout. Signs stay, because `< 5` is another rule than `> 5`."""
    return " ".join(_WORD_OR_SIGN.findall(text))


def _join_words(text: str) -> str:
    return " ".join(["", *_WORD.findall(_ADDED.sub(" ", text)), ""])


def _is_subsequence(part: Iterable[str], whole: Iterable[str]) -> bool:
    rest = iter(whole)
    return all(word in rest for word in part)

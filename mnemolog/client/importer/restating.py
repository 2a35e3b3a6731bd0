"""Match stored memories to units that differ only in form, such as emphasis, file name or reader version.

A memory's pin, correction or retirement carries over to its new forms.

A *unit* is the part of a page that becomes one memory, and its *key* is the hash of its text. A page's *origin* is a
hash of its path. Memories without the `FORM` metadata were stored by release 0.6.0 or earlier.
"""

from __future__ import annotations

import html
import re
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple

from mnemolog.client.importer.items import ORIGIN, Page
from mnemolog.client.importer.markup.comments import VisibleText
from mnemolog.client.importer.stored_units import FORM
from mnemolog.client.importer.units.unit import ONE_ROW, PART_NAME, Unit
from mnemolog.client.models import Entry
from mnemolog.domain.text.page_subjects import name_subject

_WORD = re.compile(r"[^\W_]+")
_WORD_OR_SIGN = re.compile(r"[^\W_]+|[^\s_*`]")  # a word, or any symbol except Markdown's emphasis and code markers
_TAG = re.compile(r"</?[A-Za-z][^<>]*+>")
_ADDED = re.compile(
    r"^[ \t>\[]*+\d++[.)] |(?<=\])\([^()\s]*+\)|\((?:https?:|mailto:|incomplete: part )[^()]*+\)|^…\w*+", re.MULTILINE
)
"""Matches text that a reader may add to a page: step numbers, link addresses and part labels."""


class Restatement(NamedTuple):
    """The units that replace a memory after reformatting.

    `keys` is empty if the memory was only markup. `is_merged` is true if the units also contain other text.
    """

    keys: Sequence[str]
    is_merged: bool = False


class Restatements:
    """Compares stored memories with an import's units, which are grouped by page and key."""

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

        # Index the units by three versions of their text: in full, without the file name, and without labels.
        self._by_text: defaultdict[str, list[str]] = defaultdict(list)
        self._by_unnamed_text: defaultdict[str, list[str]] = defaultdict(list)
        self._by_former_text: defaultdict[str, list[str]] = defaultdict(list)
        for key, unit in (pair for page_units in units.values() for pair in page_units.items()):
            self._by_text[remove_layout(unit.text)].append(key)
            if unit.folder:
                self._by_text[remove_layout(unit._replace(folder="").text)].append(key)
            self._by_unnamed_text[remove_layout(unit._replace(name="").text)].append(key)
            self._by_former_text[remove_layout(unit.text_without_labels)].append(key)

    def find(self, entry: Entry) -> Restatement | None:
        """Find the reformatted versions of a memory. Return None if its content was changed or removed."""
        page = self._pages.get(entry.metadata[ORIGIN])
        if keys := self._by_text.get(remove_layout(entry.text)):
            return Restatement(keys)

        if FORM not in entry.metadata:
            if keys := self._by_former_text.get(remove_layout(entry.text)):
                return Restatement(keys)
            return self._find_regrouped(entry, page) if page else None

        if page is not None:
            return None
        # The memory's file may have been renamed, so look for the same text without the file name.
        text = entry.text.removeprefix(name_subject(str(entry.metadata.get("source")))).lstrip(" /:")
        keys = [key for key in self._by_unnamed_text.get(remove_layout(text), ()) if key not in self._stored_keys]
        return Restatement(keys) if keys else None

    def select_hidden(self, entry: Entry, lost_text: str) -> str:
        """Filter `lost_text` down to the words that came from comments. The rest was only markup or a file name."""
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
        """Match a memory to the page's current units, allowing for markup that an older release left in its text.

        Returns None if the page no longer contains all of the memory's lines, or if no unit matches.
        """
        section = entry.metadata.get("section")
        body = remove_headings(entry.text, section)
        lines = [str(section or ""), *body.replace(ONE_ROW, "\n").split("\n")]
        if not all(self._has_line(page, line) for line in lines):
            return None

        # Only consider units whose headings appear in the memory.
        all_words = set(_WORD.findall(entry.text))
        candidates = {
            key: unit
            for key, unit in self._units[page].items()
            if all_words.issuperset(_WORD.findall(" ".join(unit.headings)))
        }

        words = _WORD.findall(body)
        return _find_parts(words, candidates) or _find_merger(words, candidates, self._old_words[page.origin])

    def _has_line(self, page: Page, line: str) -> bool:
        """Return whether a line's words occur consecutively in a page's source or units, ignoring markup."""
        if page not in self._page_words:
            source = "\n".join(page.lines)
            texts = [source, html.unescape(_TAG.sub(" ", source)), *(unit.body for unit in self._units[page].values())]
            self._page_words[page] = "\n".join(map(_join_words, texts))

        forms = (line, _TAG.sub("", VisibleText(line).text))
        return any(_join_words(form) in self._page_words[page] for form in forms)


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


def _find_parts(words: Sequence[str], units: Mapping[str, Unit]) -> Restatement | None:
    """Return the units that a memory was split into, preferring those with the most headings."""
    keys_by_depth = defaultdict(list)
    for key, unit in units.items():
        unit_words = _WORD.findall(unit.body)
        if unit_words and _is_subsequence(unit_words, words):
            keys_by_depth[len(unit.headings)].append(key)
    return Restatement(keys_by_depth[max(keys_by_depth)]) if keys_by_depth else None


def _find_merger(words: Sequence[str], units: Mapping[str, Unit], stored_words: set[str]) -> Restatement | None:
    """Return the unit that a memory was merged into, or None if the unit has words that were never stored."""
    overlaps = {key: len(set(words).intersection(_WORD.findall(unit.body))) for key, unit in units.items()}
    best = max(overlaps, key=lambda key: overlaps[key], default=None)
    if best is None or overlaps[best] <= len(set(words)) / 2:
        return Restatement([])  # No unit contains more than half of the memory's words, so it was mostly markup.

    best_words = _WORD.findall(units[best].body)
    is_extended = _is_subsequence(words, best_words) and not stored_words.issuperset(best_words)
    return None if is_extended else Restatement([best], is_merged=True)


def remove_layout(text: str) -> str:
    """Remove emphasis and layout from a text. Symbols are kept, because `< 5` and `> 5` are different rules."""
    return " ".join(_WORD_OR_SIGN.findall(PART_NAME.sub("", text)))


def _join_words(text: str) -> str:
    """Return a text's words with a space around each, so that `in` matches only whole words."""
    return " ".join(["", *_WORD.findall(_ADDED.sub(" ", text)), ""])


def _is_subsequence(part: Iterable[str], whole: Iterable[str]) -> bool:
    rest = iter(whole)
    return all(word in rest for word in part)  # `in` consumes the iterator, so the words must appear in order.

"""Find the pages that contain a shared memory which was stored paragraph by paragraph, as 0.7.0 and earlier did.

A stored paragraph has a different key from the section that now contains it, so we can only match them by their words.
An import replaces the paragraph with that section. If someone has corrected or retired the paragraph, importing the
section would undo their edit, so the page is refused.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence
from functools import cached_property

from mnemolog.client.importer.items import ORIGIN, Page
from mnemolog.client.importer.markup.comments import VisibleText
from mnemolog.client.importer.report import ImportReport, quote
from mnemolog.client.importer.restating import remove_headings
from mnemolog.client.importer.stored_units import (
    BY_SECTION,
    FORM,
    PageUnits,
    StoredUnits,
    is_from_page,
    is_reworded,
    list_folders,
)
from mnemolog.client.importer.units.unit import PART_NAME, Unit
from mnemolog.client.models import Entry
from mnemolog.domain.text.page_subjects import name_subject

_WORD = re.compile(r"[^\W_]+")


class _PageWords:
    """Finds a text in a page by comparing words. A *unit* is a part of the page that becomes one memory."""

    def __init__(self, page: Page, units: Mapping[str, Unit]) -> None:
        self._page = page
        self._units = units

    @cached_property
    def _unit_words(self) -> dict[str, tuple[list[str], set[str]]]:
        return {key: (words := _WORD.findall(unit.text), set(words)) for key, unit in self._units.items()}

    @cached_property
    def _source(self) -> str:
        return _join_words("\n".join(self._page.lines))

    def find_keys(self, text: str) -> list[str]:
        """Return the keys of the page's units that contain a text's lines, or an empty list if any line is missing."""
        keys: dict[str, None] = {}
        for words in filter(None, map(_WORD.findall, VisibleText(PART_NAME.sub("", text)).text.splitlines())):
            matches = [
                key
                for key, (unit_words, distinct) in self._unit_words.items()
                if distinct.issuperset(words) and _is_subsequence(words, unit_words)
            ]
            if not matches:
                return []
            if keys.keys().isdisjoint(matches):
                keys[matches[0]] = None
        return list(keys)

    def has_source(self, body: str) -> bool:
        """Return whether a text appears in the page's raw source, which includes the markup that memories omit."""
        return bool(_WORD.search(body)) and all(_join_words(line) in self._source for line in body.splitlines())


class EarlierForms:
    """Finds the imported pages that contain memories which were stored one paragraph at a time."""

    def __init__(self, pages: PageUnits) -> None:
        self._words = {page: _PageWords(page, units) for page, units in pages.items()}
        self._pages_by_origin = {page.origin: page for page in pages}

    def find(self, entry: Entry) -> dict[Page, list[str]]:
        """Find the pages that contain a memory which an old release stored as a single paragraph.

        The result maps each page to the keys of the sections that now contain the memory's text.
        """
        if entry.metadata.get(FORM) == BY_SECTION:
            return {}

        source = str(entry.metadata.get("source"))
        own_page = self._pages_by_origin.get(entry.metadata[ORIGIN])
        found = {}
        for page in [own_page] if own_page else self._words:
            words = self._words[page]
            if own_page or page.imported_folder in list_folders(entry):
                # Ignore the file name at the start of the text, because the file may have been renamed.
                keys = words.find_keys(entry.text.removeprefix(name_subject(source)))
                if keys or words.has_source(remove_headings(entry.text, entry.metadata.get("section"))):
                    found[page] = keys
            # If the page was imported from another path, we can only recognise it by its title or file name.
            elif (FORM in entry.metadata or page.source == source) and (keys := words.find_keys(entry.text)):
                found[page] = keys
        return found

    def find_keys(self, entry: Entry) -> list[str]:
        """Return the keys of the sections that replace a memory which an old release stored as a single paragraph."""
        return [key for keys in self.find(entry).values() for key in keys]


def refuse_edited_pages(pages: PageUnits, stored: StoredUnits, report: ImportReport) -> set[Page]:
    """Return the pages that must not be imported, and report each as a problem.

    A page is refused if it contains a paragraph that an old release stored as a memory, and that someone has since
    corrected or retired. Importing the page would bring the old text back.
    """
    earlier = EarlierForms(pages)
    refused = set()
    for entry in [*filter(is_reworded, stored.imported), *filter(is_from_page, stored.retired_by_hand)]:
        if entry.metadata.get(FORM) == BY_SECTION:
            continue
        original = stored.recover_text(entry)
        for page in earlier.find(original):
            # If the page still has a unit with this key, its text is unchanged, and the import preserves the correction
            # or retirement.
            if entry.key not in pages[page]:
                refused.add(page)
                report.add_problem(
                    f"{page.path} was not imported, because it would bring back {quote(original.text)}, which was"
                    f" {'retired' if entry.retired else 'corrected'} here. Make the same change in the file, and"
                    f" import again. If you do want that text back, erase memory {entry.id} instead"
                )
    return refused


def _join_words(text: str) -> str:
    """Return a text's words with a space around each, so that `in` matches only whole words."""
    return " ".join(["", *_WORD.findall(text), ""])


def _is_subsequence(part: Sequence[str], whole: Iterable[str]) -> bool:
    rest = iter(whole)
    return all(word in rest for word in part)  # `in` consumes the iterator, so the words must appear in order.

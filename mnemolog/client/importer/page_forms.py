"""Choose how to split each shared page, so that upgrading never undoes a user's edits.

1. New pages are split by section. Pages imported by an earlier release stay split by paragraph, even if they move.
2. With `new_form`, those pages are split by section too, unless they still contain text that was corrected or retired
   manually.
3. Releases up to 0.6.0 created even smaller memories. If a corrected or retired one would reappear inside a list or
   paragraph, its page is not updated.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from mnemolog.client.importer.fields import repair_text
from mnemolog.client.importer.items import ORIGIN, Page
from mnemolog.client.importer.namesakes import label_namesakes
from mnemolog.client.importer.readers.handbook import ParsedPage, parse_page
from mnemolog.client.importer.readers.markdown import read_markdown
from mnemolog.client.importer.report import ImportReport, quote
from mnemolog.client.importer.restating import Restatements
from mnemolog.client.importer.stored_units import (
    BY_PARAGRAPH,
    BY_SECTION,
    FOLDER_LABEL,
    FOLDERS,
    FORM,
    StoredUnits,
    is_from_page,
    is_reworded,
    make_key,
)
from mnemolog.client.importer.units.unit import Unit
from mnemolog.client.models import Entry
from mnemolog.domain.text.page_subjects import name_subject

PageUnits = dict[Page, dict[str, Unit]]
"""Maps each page to its units, which are indexed by key."""


@dataclass(slots=True)
class ChosenForms:
    """The result of `choose_forms`: the units to store, and how each page was split.

    `untouched_ids` lists the memories of skipped pages. `former_units` holds the old units of pages that are being
    converted.
    """

    units: PageUnits
    forms: dict[Page, int]
    untouched_ids: set[str] = field(default_factory=set)
    former_units: dict[str, Unit] = field(default_factory=dict)


def parse(page: Page, form: int = BY_SECTION) -> ParsedPage:
    """Split a page into units of the given form."""
    name = repair_text(name_subject(page.source, page.path.parent.name))
    return parse_page(page.lines, name, is_mdx=page.is_mdx, by_paragraph=form == BY_PARAGRAPH)


def choose_forms(
    sections: Mapping[Page, Sequence[Unit]], stored: StoredUnits, report: ImportReport, *, new_form: bool
) -> ChosenForms:
    """Decide how to split each page, and report the pages that keep an older format."""
    chosen = ChosenForms(_key_units(sections, stored), dict.fromkeys(sections, BY_SECTION))
    earlier = _EarlierPages(chosen.units, stored)

    outdated_paths = []
    for page, entries in earlier.entries.items():
        # Skip the page if even splitting it by paragraph would undo a manual edit.
        if merged := earlier.find_merged_edit(page):
            report.add_kept(f"{page.path} is not updated, because {_explain_edit(merged)}")
            del chosen.units[page]
            chosen.untouched_ids.update(entry.id for entry in entries)
            continue

        # Convert the page to sections if requested, unless that would undo a manual edit.
        edit = earlier.find_edit(page)
        if new_form and edit is None:
            chosen.former_units.update(earlier.units[page])
            continue

        # Keep splitting the page by paragraph, and only report this if splitting by section would differ.
        if earlier.units[page].keys() != chosen.units[page].keys():
            if new_form and edit:
                report.notices.append(f"{page.path} keeps its earlier form, because {_explain_edit(edit)}")
            else:
                outdated_paths.append(str(page.path))
        chosen.units[page] = earlier.units[page]
        chosen.forms[page] = BY_PARAGRAPH

    report.add_earlier_forms(outdated_paths, "keep sections and procedures together")
    return chosen


def _explain_edit(entry: Entry) -> str:
    action = "retired" if entry.retired else "corrected"
    return f"{quote(entry.text)} was {action} here. Make the same change in the file, and import it again"


def _key_units(units: Mapping[Page, Sequence[Unit]], stored: StoredUnits) -> PageUnits:
    """Add folder labels to the units and index them by key. A stored label is kept unless there is a new one."""
    stored_labels = {}
    for entry in stored.imported:
        if FOLDER_LABEL in entry.metadata:
            stored_labels[entry.metadata[ORIGIN]] = str(entry.metadata[FOLDER_LABEL])
    new_labels = label_namesakes(units)

    keyed = {}
    for page, page_units in units.items():
        folder = new_labels.get(page) or stored_labels.get(page.origin, "")
        labelled = [unit._replace(folder=folder) for unit in page_units]
        keyed[page] = {make_key(unit.text): unit for unit in labelled}
    return keyed


class _EarlierPages:
    """The pages that an earlier release imported paragraph by paragraph."""

    def __init__(self, sections: PageUnits, stored: StoredUnits) -> None:
        self._stored = stored
        entries = [*stored.imported, *filter(is_from_page, stored.retired_by_hand)]
        # A page counts as converted once any memory has the new form, so that an interrupted conversion resumes.
        converted = {entry.metadata[ORIGIN] for entry in entries if entry.metadata.get(FORM) == BY_SECTION}
        earlier_entries = [entry for entry in entries if entry.metadata[ORIGIN] not in converted]

        self.units: PageUnits = {}
        if earlier_entries:
            self.units = _key_units({page: parse(page, BY_PARAGRAPH).units for page in sections}, stored)
        self._restatements = Restatements(self.units, [*stored.imported, *stored.retired])
        self._item_keys: dict[Page, set[str]] = {}
        self.entries = self._assign_entries(earlier_entries, converted)

    def _assign_entries(self, entries: Sequence[Entry], converted: set[str]) -> dict[Page, list[Entry]]:
        """Group memories by page, matching on the path or, for moved and copied pages, on the text."""
        pages_by_origin = {page.origin: page for page in self.units}
        pages_by_key = defaultdict(list)
        for page, units in self.units.items():
            if page.origin not in converted:
                for key in units:
                    pages_by_key[key].append(page)

        assigned = defaultdict(list)
        for entry in entries:
            if own_page := pages_by_origin.get(entry.metadata[ORIGIN]):
                pages = [own_page, *pages_by_key[str(entry.key)]]
            else:
                pages = [page for key in self._find_keys(entry) for page in pages_by_key[key]]
            for page in dict.fromkeys(pages):
                assigned[page].append(entry)
        return assigned

    def find_edit(self, page: Page) -> Entry | None:
        """Return a corrected or retired memory whose original text is still on the page, if any."""
        for entry in self._list_edits(page):
            if not self.units[page].keys().isdisjoint(self._find_keys(entry)) or self._is_item(entry, page):
                return entry
        return None

    def find_merged_edit(self, page: Page) -> Entry | None:
        """Return an edited memory that would reappear inside a larger unit, even when splitting by paragraph."""
        edits = self._list_edits(page)
        if not edits or any(FORM in entry.metadata for entry in self.entries[page]):
            return None

        whole_keys = {make_key(unit.text_without_title) for unit in self.units[page].values()}
        has_whole_lists = any(FOLDERS in entry.metadata for entry in self.entries[page])  # since release 0.6.0
        for entry in edits:
            if FOLDERS in entry.metadata:
                found = self._restatements.find(self._stored.recover_text(entry))
                if found and found.is_merged:
                    return entry
            elif not has_whole_lists and entry.key not in whole_keys and self._is_item(entry, page):
                return entry
        return None

    def _list_edits(self, page: Page) -> list[Entry]:
        return [entry for entry in self.entries[page] if entry.retired or is_reworded(entry)]

    def _find_keys(self, entry: Entry) -> Sequence[str]:
        found = self._restatements.find(self._stored.recover_text(entry))
        return [str(entry.key), *(found.keys if found else ())]

    def _is_item(self, entry: Entry, page: Page) -> bool:
        """Return whether a memory is one of a page's paragraphs or list items, as release 0.5.0 stored them."""
        if page not in self._item_keys:
            self._item_keys[page] = {item.key for item in read_markdown(page.lines, page.source)}
        return entry.key in self._item_keys[page]

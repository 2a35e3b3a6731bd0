"""Keep retired or corrected paragraphs from being reimported when neighbouring paragraphs change.

Units are identified by their text, so changing one paragraph creates a new unit. That unit is stored without the
paragraphs that an edit removed, and is marked as incomplete. A list or procedure counts as one paragraph.
"""

from __future__ import annotations

from collections import defaultdict
from operator import attrgetter
from typing import NamedTuple

from mnemolog.client.importer.report import ImportReport, quote
from mnemolog.client.importer.restating import remove_headings, remove_layout
from mnemolog.client.importer.stored_units import BY_SECTION, FORM, PageUnits, StoredUnits, is_reworded, make_key
from mnemolog.client.importer.units.unit import Unit
from mnemolog.client.models import Entry


class _Section(NamedTuple):
    """The memories stored under the same headings, with their formatting stripped.

    `imported_bodies` holds the original texts, and `shared_lines` the lines that are still current. `edits` pairs each
    retired or corrected memory with its original lines, oldest first.
    """

    imported_bodies: set[str]
    shared_lines: set[str]
    edits: list[tuple[Entry, set[str]]]


def omit_edited_paragraphs(pages: PageUnits, stored: StoredUnits, report: ImportReport) -> PageUnits:
    """Remove and report the paragraphs that were retired or corrected in mnemolog."""
    sections = _index_sections(stored)
    shortened_pages: PageUnits = {page: {} for page in pages}
    for page, units in pages.items():
        for unit in units.values():
            section = sections[unit.text.removesuffix(unit.body)]
            if shortened := _shorten_unit(unit, section, report):
                shortened_pages[page][make_key(shortened.text)] = shortened
    return shortened_pages


def _index_sections(stored: StoredUnits) -> defaultdict[str, _Section]:
    sections: defaultdict[str, _Section] = defaultdict(lambda: _Section(set(), set(), []))
    for entry in sorted([*stored.imported, *stored.retired_by_hand], key=attrgetter("created")):
        if entry.metadata.get(FORM) != BY_SECTION:
            continue
        imported_text = stored.recover_text(entry).text
        body = remove_headings(imported_text, entry.metadata.get("section"))
        headings = imported_text.removesuffix(body)

        section = sections[headings]
        section.imported_bodies.add(remove_layout(body))
        if not entry.retired:
            section.shared_lines.update(_split_lines(entry.text.removeprefix(headings)))
        if entry.retired or is_reworded(entry):
            section.edits.append((entry, _split_lines(body)))
    return sections


def _shorten_unit(unit: Unit, section: _Section, report: ImportReport) -> Unit | None:
    for entry, imported_lines in section.edits:
        if remove_layout(unit.body) in section.imported_bodies:
            break  # This unit was imported before, so the writer handles any edits to it.

        kept = []
        for paragraph in unit.paragraphs:
            lines = _split_lines(paragraph)
            if lines <= imported_lines and not lines <= section.shared_lines:
                report.add_kept(_explain_omission(paragraph, entry))
            else:
                kept.append(paragraph)

        if len(kept) < len(unit.paragraphs):
            if not kept:
                return None
            unit = unit.keep_paragraphs(kept)
    return unit


def _split_lines(text: str) -> set[str]:
    return {remove_layout(line) for line in text.splitlines()} - {""}


def _explain_omission(paragraph: str, entry: Entry) -> str:
    if entry.retired:
        return (
            f"{quote(paragraph)} was retired here, and stays retired. Remove it from its file, or restore memory"
            f" {entry.id} and import again"
        )
    return f"{quote(paragraph)} was corrected here, and is left out. Correct its file too"

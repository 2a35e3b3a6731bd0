"""Distinguish pages with the same title, such as `Germany/leave.md` and `Canada/leave.md`."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping, Sequence
from os.path import commonprefix

from mnemolog.client.importer.fields import repair_text
from mnemolog.client.importer.items import Page
from mnemolog.client.importer.units.unit import Unit
from mnemolog.domain.text.page_subjects import name_subject


def label_namesakes(units: Mapping[Page, Sequence[Unit]]) -> dict[Page, str]:
    """Return labels that distinguish pages with the same title, based on their folders. Copies get no label."""
    groups: defaultdict[tuple[str, str], list[Page]] = defaultdict(list)
    for page, page_units in units.items():
        if page_units and page.imported_folder:
            title = "".join(page_units[0].labels[:1]).casefold()
            groups[page.imported_folder, title].append(page)

    labels = {}
    for pages in groups.values():
        if all(units[page] == units[pages[0]] for page in pages):
            continue
        depth = len(commonprefix([page.path.parent.parts for page in pages]))  # noqa: RUF071 -- whole parts
        for page in pages:
            names = map(name_subject, page.path.parent.parts[depth:])
            labels[page] = repair_text(" / ".join(filter(None, names)))
    return labels

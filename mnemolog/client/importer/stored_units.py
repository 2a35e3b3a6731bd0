"""Load the shared memories that earlier imports created from pages, and define their metadata keys."""

from __future__ import annotations

from dataclasses import replace

from mnemolog.client.importer.fields import hash_text
from mnemolog.client.importer.items import ORIGIN, Page
from mnemolog.client.importer.target import RETIRED_BY_IMPORT, Target
from mnemolog.client.importer.units.unit import Unit
from mnemolog.client.models import Entry
from mnemolog.domain.sharing import SHARED

PageUnits = dict[Page, dict[str, Unit]]
"""Maps each page to its units, which are indexed by key."""
FOLDERS = "folders"
"""The metadata key that stores the hashes of a page's enclosing folders, separated by spaces."""
FOLDER_LABEL = "folder_label"
"""The metadata key for a unit's folder prefix. A page keeps its prefix if it is later imported alone."""
FORM, BY_SECTION = "form", 3
"""`FORM` is the metadata key that records how a page was split into memories, and `BY_SECTION` is its current value.

`earlier_forms.py` handles memories that have an older value, or none.
"""
_KEY_PREFIX = "notes/"
_HISTORY_FIELDS = {f"metadata.{name}": name for name in ("source", "section", ORIGIN, FOLDERS, FORM)}
"""Maps field names in a memory's history to the metadata keys that `_recover_origin` restores."""


class StoredUnits:
    """A snapshot of an agent's shared memories before an import.

    `imported` lists the current memories that came from pages. `retired_by_hand` lists the memories that were retired
    by something other than an import.
    """

    def __init__(self, target: Target, agent: str) -> None:
        self._target = target
        self.current = [self._recover_origin(entry) for entry in target.list_memories(user=SHARED, agent=agent)]
        self.imported = list(filter(is_from_page, self.current))
        self.retired = list(target.list_memories(user=SHARED, agent=agent, retired=True))
        self.retired_by_hand = [
            self._recover_origin(entry) for entry in self.retired if RETIRED_BY_IMPORT not in entry.metadata
        ]

    def recover_text(self, entry: Entry) -> Entry:
        """Return a memory with its originally imported text."""
        if not is_reworded(entry) or self._target.memory is None:
            return entry
        for version in self._target.memory.history(entry.id):
            if version.text and make_key(version.text) == entry.key:
                return replace(entry, text=version.text)
        return entry

    def _recover_origin(self, entry: Entry) -> Entry:
        """Restore a memory's file metadata from its history, in case tagging has replaced it."""
        if ORIGIN in entry.metadata or not _has_unit_key(entry) or self._target.memory is None:
            return entry

        lost = {}
        for version in self._target.memory.history(entry.id):
            for change in version.changes:
                if change["field"] in _HISTORY_FIELDS and "after" in change:
                    lost[_HISTORY_FIELDS[change["field"]]] = change["after"]
        return replace(entry, metadata={**lost, **entry.metadata})


def make_key(text: str) -> str:
    """Return the key of a unit's memory."""
    return _KEY_PREFIX + hash_text(text)


def is_from_page(entry: Entry) -> bool:
    """Return whether a memory was imported from a page."""
    return ORIGIN in entry.metadata and _has_unit_key(entry)


def is_reworded(entry: Entry) -> bool:
    """Return whether a memory's text has changed since it was imported."""
    return make_key(entry.text) != entry.key


def list_folders(entry: Entry) -> list[str]:
    """Return the hashes of the folders that enclose a memory's page, innermost first."""
    return str(entry.metadata.get(FOLDERS, "")).split()


def _has_unit_key(entry: Entry) -> bool:
    return (entry.key or "").startswith(_KEY_PREFIX)

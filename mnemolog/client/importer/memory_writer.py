"""Store the memories of an export.

1. A memory is known by its key. It follows the export until somebody corrects or retires it here.
2. A note that its file no longer has is retired, and so is a memory that has expired in the export.
3. A shared row of a table replaces the form without its question, which releases up to 0.6.0 have stored.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence
from dataclasses import replace
from datetime import UTC, datetime

from mnemolog.client.errors import Invalid
from mnemolog.client.importer.items import (
    ORIGIN,
    TABLE,
    ExportedMemory,
    RowForms,
)
from mnemolog.client.importer.report import quote
from mnemolog.client.importer.shared_tables import SharedTables
from mnemolog.client.importer.target import (
    AGENT,
    BATCH_ITEMS,
    IMPORTED_VERSION,
    RETIRED_BY_IMPORT,
    Row,
    Target,
    is_changed_here,
)
from mnemolog.client.models import Entry
from mnemolog.domain.sharing import SHARED


class MemoryWriter:
    """Imports memories in batches. `flush` stores the last batch."""

    def __init__(self, target: Target) -> None:
        self._target = target
        self._report = target.report
        self._pending: dict[tuple[str, str, str], tuple[str, Row]] = {}
        self._retired: dict[tuple[str, str], set[str | None]] = {}
        self._notes: defaultdict[tuple[str, str, str], set[str]] = defaultdict(set)
        self._moved: dict[str, tuple[Entry, ExportedMemory]] = {}
        self._origins: set[tuple[str, str, str]] = set()
        self._superseded: list[Entry] = []
        self._shared_rows: set[tuple[str, str, str]] = set()
        self._old_rows: dict[str, tuple[Entry, list[ExportedMemory]]] = {}
        self._tables: dict[str, SharedTables] = {}

    def add_origin(self, user: str, agent: str, origin: str) -> None:
        """Note that a file of notes was read, so that those which it lacks are retired."""
        self._origins.add((user, agent, origin))

    def add_memory(self, item: ExportedMemory) -> None:
        """Count a memory, and queue it for the next batch if it needs a write. Report an invalid memory."""
        former = item
        tables = None
        if item.user == SHARED and item.forms:
            item = _choose_shared_form(item, item.forms)
            tables = self._tables.setdefault(item.agent, SharedTables(self._target, item.agent))
            tables.add_row(item, former.key)
            # Equal rows may differ in another column, and would overwrite each other in every import.
            if (item.agent, item.key, item.text) in self._shared_rows and not item.expires:
                self._report.memories += 1
                return
            if not item.expires:
                self._shared_rows.add((item.agent, item.key, item.text))

        identity = item.user, item.agent, item.key
        place = f"memory {item.key[:100]!r}"
        # A key that comes twice must be planned against what its first occurrence has stored.
        if identity in self._pending or len(self._pending) == BATCH_ITEMS:
            self.flush()

        if item.former_key:
            self._notes[identity].add(item.metadata[ORIGIN])
            self.add_origin(item.user, item.agent, item.metadata[ORIGIN])

        has_expired = item.expires is not None and datetime.fromisoformat(item.expires) <= datetime.now(UTC)
        self._report.memories += 1
        self._report.expired += has_expired

        try:
            row = self._plan_new_form(item, former, has_expired=has_expired)
        except Invalid as error:
            self._report.add_problem(f"{place}: {error}")
            return
        if not has_expired:
            self._target.add_owner(item.user, item.agent)
        if row is not None:
            self._pending[identity] = place, row
            if tables:
                tables.new_keys.add(item.key)
                row["metadata"] = row["metadata"] | {TABLE: item.table}

    def _plan_new_form(self, item: ExportedMemory, former: ExportedMemory, *, has_expired: bool) -> Row | None:
        """Plan a memory that may be stored in a `former` form, whose pin, correction or retirement then holds."""
        if item.text == former.text:
            return self._plan_memory(item, has_expired=has_expired)

        old = self._find_memory(former, former.key)
        if old is None or old.text != former.text:
            is_decided = item.key != former.key and (old is not None or self._is_retired(former, [former.key]))
            if is_decided and self._find_memory(item, item.key) is None:
                self._report.add_kept(
                    f"{quote(item.text)} was corrected or retired here, and stays so: change its file"
                )
                return None
            return self._plan_memory(item, has_expired=has_expired)

        if has_expired:
            self._superseded.append(old)
            return None
        self._old_rows.setdefault(old.id, (old, []))[1].append(item)
        row = _make_row(item, old) if item.key == old.key else self._plan_memory(item, has_expired=False)
        return row | {"pinned": True} if row and old.pinned else row

    def retire_old_rows(self) -> None:
        """Retire the former forms and answers of shared rows, once the new ones are stored."""
        self._report.add_new_forms(len(self._old_rows))
        for old, items in self._old_rows.values():
            is_current = old.key == items[0].key or (old.agent, old.key, old.text) in self._shared_rows
            if is_current or (self._target.writes and not all(self._find_memory(item, item.key) for item in items)):
                continue
            if self._target.retire(old, lost_text="") and old.pinned:
                for item in items:
                    self._report.add_moved_pin(old.text, item.text)

        for tables in self._tables.values():
            tables.finish()

    def _plan_memory(self, item: ExportedMemory, *, has_expired: bool) -> Row | None:
        """Return the row to write, or None if no write is needed.

        Retires a stored memory that has expired. Raises Invalid.
        """
        keys = [key for key in dict.fromkeys((item.key, item.former_key)) if key]
        stored = next(filter(None, (self._find_memory(item, key) for key in keys)), None)

        if stored is not None and not has_expired and _is_same(stored, item):
            if item.former_key and stored.metadata.get(ORIGIN) != item.metadata[ORIGIN] and not is_changed_here(stored):
                self._moved[stored.id] = stored, item
            return None
        if stored is not None and stored.user == SHARED and is_changed_here(stored):
            self._keep_shared(stored)
            return None
        if is_changed_here(stored) if stored else self._is_retired(item, keys):
            self._report.kept += not has_expired
            return None
        if has_expired:
            if stored is not None:
                self._target.retire(stored)
            return None

        if stored is not None and stored.key != item.key:
            self._superseded.append(stored)
        return _make_row(item, stored)

    def _find_memory(self, item: ExportedMemory, key: str) -> Entry | None:
        if self._target.memory is None:
            return None
        return next(iter(self._target.memory.list(user=item.user, agent=item.agent, key=key, limit=1)), None)

    def _is_retired(self, item: ExportedMemory, keys: Sequence[str]) -> bool:
        """Tell whether somebody has retired the memory here."""
        owners = [(item.user, agent) for agent in ([item.agent, AGENT] if item.project else [item.agent])]
        for user, agent in owners:
            if (user, agent) not in self._retired:
                entries = self._target.list_memories(user=user, agent=agent, retired=True)
                self._retired[user, agent] = {entry.key for entry in entries if RETIRED_BY_IMPORT not in entry.metadata}
        return any(not self._retired[owner].isdisjoint(keys) for owner in owners)

    def retire_stale_notes(self, unreadable: set[str]) -> None:
        """Retire the notes that their files no longer have, unless somebody has corrected them here."""
        self._follow_moved_notes()
        stale = {entry.id: entry for entry in self._superseded}
        for user, agent, origin in self._origins:
            if origin in unreadable:  # A note that seems to be gone may stand after the damage.
                continue
            for entry in self._target.list_memories(user=user, agent=agent, where={ORIGIN: origin}):
                if (user, agent, entry.key) in self._notes:
                    continue
                if not is_changed_here(entry):
                    stale[entry.id] = entry
                elif user == SHARED:
                    self._keep_shared(entry)
        for entry in stale.values():
            self._target.retire(entry)

    def _keep_shared(self, entry: Entry) -> None:
        self._report.add_kept(f"{quote(entry.text)} was changed or pinned here, and stays though the export differs")

    def _follow_moved_notes(self) -> None:
        """Reassign each moved note to the file that now has it, so that a change of that file can retire it."""
        for entry, note in self._moved.values():
            if entry.metadata.get(ORIGIN) not in self._notes[note.user, note.agent, note.key]:
                self._target.replace_metadata(entry, note.metadata)

    def flush(self) -> None:
        """Store the queued memories."""
        self._target.add_memories(list(self._pending.values()))
        self._pending.clear()


def _choose_shared_form(item: ExportedMemory, forms: RowForms) -> ExportedMemory:
    """Return a row's shared form, unless a program has changed or removed what that would be made of."""
    personal, shared = forms
    if item.text != personal.text or any(item.metadata.get(name) != value for name, value in personal.metadata.items()):
        return item
    added = {name: value for name, value in item.metadata.items() if name not in personal.metadata}
    key = shared.key if item.key == personal.key else item.key
    return replace(item, key=key, text=shared.text, metadata=shared.metadata | added)


def _make_row(item: ExportedMemory, stored: Entry | None) -> Row:
    row = {name: getattr(item, name) for name in ("text", "user", "agent", "key", "metadata", "created", "expires")}
    if stored is not None and stored.key == item.key:
        row |= {"expected": stored.version, "metadata": item.metadata | {IMPORTED_VERSION: stored.version + 1}}
    return row


def _is_same(stored: Entry, item: ExportedMemory) -> bool:
    """Tell whether a memory is as the export has it. A note may stand in several files, so only its text counts."""
    metadata = {name: value for name, value in stored.metadata.items() if name not in {IMPORTED_VERSION, TABLE}}
    is_known_note = bool(item.former_key) and ORIGIN in metadata
    expires = datetime.fromisoformat(item.expires) if item.expires else None
    return stored.text == item.text and (is_known_note or (metadata, stored.expires) == (item.metadata, expires))

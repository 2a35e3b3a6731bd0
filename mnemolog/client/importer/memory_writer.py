"""Store the memories of an export.

1. Memories are identified by key, and are kept in sync with the export until someone corrects or retires them.
2. A memory is retired if it was removed from its Markdown file, or has expired in the export.

The `_plan_…` methods return the row to write, or None if there is nothing to write.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping, Sequence
from datetime import UTC, datetime
from typing import NamedTuple

from mnemolog.client.errors import Invalid
from mnemolog.client.importer.items import (
    ORIGIN,
    TABLE,
    ExportedMemory,
)
from mnemolog.client.importer.report import quote
from mnemolog.client.importer.shared_rows import SharedRow, SharedRows
from mnemolog.client.importer.shared_tables import FailedRows, SharedTables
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
from mnemolog.domain.text.page_subjects import SUBJECT


class _Identity(NamedTuple):
    user: str
    agent: str
    key: str | None


class MemoryWriter:
    """Imports memories in batches. `flush` stores the last batch."""

    def __init__(self, target: Target) -> None:
        self._target = target
        self._report = target.report
        self._pending: dict[_Identity, tuple[str, Row]] = {}
        """The next batch, as pairs of a location in the export (for error messages) and a row."""
        self._retired: dict[tuple[str, str], set[str | None]] = {}  # manually retired keys, by user and agent
        self._superseded: list[Entry] = []
        """Memories that `retire_stale` will retire, because they have a new key or have expired."""

        # For Markdown files:
        self._origins: set[tuple[str, str, str]] = set()  # (user, agent, origin)
        self._origins_by_memory: defaultdict[_Identity, set[str]] = defaultdict(set)
        self._moved: dict[str, tuple[Entry, ExportedMemory]] = {}
        """Unchanged memories that have moved to a different file, by id."""

        # The rows of shared tables, which are queued until their table is complete.
        # keyed by agent, then by table
        self._waiting_rows: defaultdict[str, dict[str, list[SharedRow]]] = defaultdict(dict)
        self._shared_rows: set[tuple[str, str, str]] = set()  # (agent, key, text)
        self.failed_rows = FailedRows()

    def add_origin(self, user: str, agent: str, origin: str) -> None:
        """Record that a Markdown file was read, so that memories removed from it are retired."""
        self._origins.add((user, agent, origin))

    def add_memory(self, item: ExportedMemory) -> None:
        """Queue a memory for the next batch. Shared rows wait for `write_tables`, which needs whole tables."""
        if item.user == SHARED and item.forms:
            self._waiting_rows[item.agent].setdefault(item.table, []).append(SharedRow(item, item.forms))
            return

        if item.former_key:  # `former_key` is only set for memories from Markdown files.
            self._origins_by_memory[_identify(item)].add(item.metadata[ORIGIN])
            self.add_origin(item.user, item.agent, item.metadata[ORIGIN])
        self._queue(item)

    def write_tables(self) -> None:
        """Store the shared rows, and then retire the outdated versions that they replace."""
        for agent, rows_by_table in self._waiting_rows.items():
            shared_rows = SharedRows(self._target, agent)
            tables = SharedTables(self._target, agent, self.failed_rows)
            for rows in rows_by_table.values():
                for item in shared_rows.list_memories(rows):
                    self._add_shared_row(item, tables)

            self.flush()
            tables.finish()

    def _add_shared_row(self, item: ExportedMemory, tables: SharedTables) -> None:
        tables.add_row(item)

        if not item.expires:
            # Skip duplicates, which may differ in another column and would overwrite each other on every import.
            if (item.agent, item.key, item.text) in self._shared_rows:
                self._report.memories += 1
                return
            self._shared_rows.add((item.agent, item.key, item.text))

        row = self._queue(item)
        if row is not None:
            tables.new_keys.add(item.key)
            row["metadata"] = row["metadata"] | {TABLE: item.table}

    def _queue(self, item: ExportedMemory) -> Row | None:
        """Count a memory, and return its queued row if it needs to be written. Invalid memories are reported."""
        # Flush the batch if it is full or already contains this key, so that the item is compared with the latest
        # stored version.
        if _identify(item) in self._pending or len(self._pending) == BATCH_ITEMS:
            self.flush()

        has_expired = item.expires is not None and datetime.fromisoformat(item.expires) <= datetime.now(UTC)
        self._report.memories += 1
        self._report.expired += has_expired

        place = f"memory {item.key[:100]!r}"
        try:
            row = self._plan_memory(item, has_expired=has_expired)
        except Invalid as error:
            self._report.add_problem(f"{place}: {error}")
            self.failed_rows.add_rejected(item.table, item.metadata)
            return None

        if not has_expired:
            self._target.add_owner(item.user, item.agent)
        if row is not None:
            self._pending[_identify(item)] = place, row
        return row

    def _plan_memory(self, item: ExportedMemory, *, has_expired: bool) -> Row | None:
        """Return the row to write, or None if no write is needed.

        Retires a stored memory that has expired. Raises Invalid.
        """
        keys = [key for key in dict.fromkeys((item.key, item.former_key)) if key]
        stored = next(filter(None, (self._find_memory(item, key) for key in keys)), None)

        if stored is not None:
            return self._plan_update(item, stored, has_expired=has_expired)

        if has_expired:
            return None
        if self._is_retired(item, keys):
            self._report.kept += 1
            return None
        return _make_row(item, None)

    def _plan_update(self, item: ExportedMemory, stored: Entry, *, has_expired: bool) -> Row | None:
        if not has_expired and _is_same(stored, item):
            if item.former_key and stored.metadata.get(ORIGIN) != item.metadata[ORIGIN] and not is_changed_here(stored):
                self._moved[stored.id] = stored, item
            return None

        if is_changed_here(stored):
            if stored.user == SHARED:
                self._keep_shared(stored)
            elif not has_expired:
                self._report.kept += 1
            return None

        if has_expired:
            self._target.retire(stored)
            return None
        if stored.key != item.key:
            self._superseded.append(stored)
        return _make_row(item, stored)

    def _find_memory(self, item: ExportedMemory, key: str) -> Entry | None:
        if self._target.memory is None:
            return None
        return next(iter(self._target.memory.list(user=item.user, agent=item.agent, key=key, limit=1)), None)

    def _is_retired(self, item: ExportedMemory, keys: Sequence[str]) -> bool:
        owners = [(item.user, agent) for agent in ([item.agent, AGENT] if item.project else [item.agent])]
        for user, agent in owners:
            if (user, agent) not in self._retired:
                entries = self._target.list_memories(user=user, agent=agent, retired=True)
                self._retired[user, agent] = {entry.key for entry in entries if RETIRED_BY_IMPORT not in entry.metadata}
        return any(not self._retired[owner].isdisjoint(keys) for owner in owners)

    def retire_stale(self, unreadable: set[str]) -> None:
        """Retire the memories that were removed from their files, unless they were corrected here."""
        self._follow_moved()

        stale = {entry.id: entry for entry in self._superseded}
        for user, agent, origin in self._origins:
            if origin in unreadable:  # The file is damaged, so we can't tell what was removed.
                continue
            for entry in self._target.list_memories(user=user, agent=agent, where={ORIGIN: origin}):
                if _Identity(user, agent, entry.key) in self._origins_by_memory:
                    continue
                if not is_changed_here(entry):
                    stale[entry.id] = entry
                elif user == SHARED:
                    self._keep_shared(entry)

        for entry in stale.values():
            self._target.retire(entry)

    def _keep_shared(self, entry: Entry) -> None:
        self._report.add_kept(
            f"{quote(entry.text)} was changed or pinned here, and is kept although the export differs"
        )

    def _follow_moved(self) -> None:
        """Reassign each moved memory to its new file, so that a later change to that file can retire it."""
        for entry, item in self._moved.values():
            if entry.metadata.get(ORIGIN) not in self._origins_by_memory[_identify(item)]:
                self._target.replace_metadata(entry, item.metadata)

    def flush(self) -> None:
        """Store the queued memories, and record those that are rejected."""
        for row in self._target.add_memories(list(self._pending.values())):
            del self._pending[_Identity(row["user"], row["agent"], row["key"])]
        for _, rejected in self._pending.values():
            self.failed_rows.add_rejected(str(rejected["metadata"].get(TABLE, "")), rejected["metadata"])
        self._pending.clear()


def _identify(item: ExportedMemory) -> _Identity:
    return _Identity(item.user, item.agent, item.key)


def _make_row(item: ExportedMemory, stored: Entry | None) -> Row:
    """Build a row. Updates check the stored version, so that they never overwrite a concurrent correction."""
    row = {name: getattr(item, name) for name in ("text", "user", "agent", "key", "metadata", "created", "expires")}
    if stored is not None and stored.key == item.key:
        row |= {"expected": stored.version, "metadata": item.metadata | {IMPORTED_VERSION: stored.version + 1}}
    return row


def _is_same(stored: Entry, item: ExportedMemory) -> bool:
    if stored.text != item.text:
        return False
    # Ignore the metadata for Markdown paragraphs, since the same paragraph may appear in several files.
    if item.former_key and ORIGIN in stored.metadata:
        return True
    expires = datetime.fromisoformat(item.expires) if item.expires else None
    return stored.expires == expires and _drop_bookkeeping(stored.metadata) == _drop_bookkeeping(item.metadata)


def _drop_bookkeeping(metadata: Mapping[str, object]) -> dict[str, object]:
    return {name: value for name, value in metadata.items() if name not in {IMPORTED_VERSION, TABLE, SUBJECT}}

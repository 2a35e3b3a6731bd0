"""Turn the rows of a shared table into memories, unless the table is stored in an earlier form (see `RowForms`).

0.7.0 and earlier did not share a row's other columns, which may be private. A scheduled import must not start sharing
them, so such a table is refused until its old rows are erased.

A memory without `SUBJECT` in its metadata may have an earlier form. `TABLE` is a hash of the row's file path.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import Literal, NamedTuple

from mnemolog.client.importer.fields import hash_text
from mnemolog.client.importer.items import TABLE, ExportedMemory, RowForm, RowForms
from mnemolog.client.importer.report import quote
from mnemolog.client.importer.table_rows import SUBJECT_CHARACTERS
from mnemolog.client.importer.target import IMPORTED_VERSION, RETIRED_BY_IMPORT, Target, is_changed_here
from mnemolog.client.models import Entry
from mnemolog.domain.sharing import SHARED
from mnemolog.domain.text.page_subjects import SUBJECT

_FormName = Literal["with_question", "with_subject"]


class SharedRow(NamedTuple):
    """A row of a shared table, and the formats in which it could be stored."""

    item: ExportedMemory
    forms: RowForms

    def get_form(self, name: _FormName) -> RowForm:
        """Return the row in the given format.

        If the caller has modified the row's text or cells, it is returned as it is.
        """
        item, original = self.item, self.forms.personal.memory
        has_all_cells = all(item.metadata.get(column) == value for column, value in original.metadata.items())
        if item.text != original.text or not has_all_cells:
            return RowForm(item, self.forms.personal.columns)

        memory, columns = getattr(self.forms, name)
        added = {column: value for column, value in item.metadata.items() if column not in original.metadata}
        key = memory.key if item.key == original.key else item.key
        return RowForm(replace(item, key=key, text=memory.text, metadata=memory.metadata | added), columns)


class SharedRows:
    """Converts table rows into shared memories, and checks them against the agent's existing shared memories."""

    def __init__(self, target: Target, agent: str) -> None:
        self._report = target.report
        self._subjects_by_key: dict[str, str] = {}

        retired = target.list_memories(user=SHARED, agent=agent, retired=True)
        entries = [entry for entry in retired if RETIRED_BY_IMPORT not in entry.metadata]
        entries += target.list_memories(user=SHARED, agent=agent)
        self._entries = {entry.key: entry for entry in entries}

    def list_memories(self, rows: Sequence[SharedRow]) -> Iterator[ExportedMemory]:
        """Yield the memories of a table's rows, and report which columns are shared."""
        earlier = [self._find_earlier_forms(row) for row in rows]
        if unedited_ids := {entry.id: None for found in earlier for entry, is_edited in found if not is_edited}:
            self._report.add_problem(
                f"{rows[0].item.table_name} was not imported, because an earlier release stored its rows in another"
                f" form. An import now shares the columns {', '.join(map(repr, _list_columns(rows)))}. To replace the"
                f" rows, run `mnemolog erase memory {' '.join(unedited_ids)}`, import again, and set any pins again"
            )
            return

        self._report_columns(rows)
        for row, edits in zip(rows, earlier, strict=True):
            memory = self._separate_ids(row.get_form("with_subject").memory)
            if edits and memory.key not in self._entries:
                self._report.add_kept(
                    f"{quote(memory.text)} was corrected or retired here, so it is not imported. Change its file too"
                )
            else:
                yield memory

    def _find_earlier_forms(self, row: SharedRow) -> list[tuple[Entry, bool]]:
        """Return the memories that store this row in an older format, each with a flag for whether it was edited.

        A memory counts as edited if it was corrected or retired.
        """
        text = row.get_form("with_subject").memory.text
        found = []
        for former in (row.get_form("with_question").memory, row.item):
            entry = self._find_earlier_entry(former)
            if entry is None:
                continue
            if former.text != text:
                found.append((entry, bool(entry.retired) or (entry.text != former.text and is_changed_here(entry))))
            # The text that 0.7.0 stored for this row is the same as today's, so it is not an earlier form.
            elif TABLE in entry.metadata:
                break
        return found

    def _find_earlier_entry(self, memory: ExportedMemory) -> Entry | None:
        """Return the stored memory for this form of a row, ignoring identical text such as "Yes." from other tables."""
        entry = self._entries.get(memory.key)
        if entry is None or SUBJECT in entry.metadata:
            return None

        table = entry.metadata.get(TABLE)
        # If the memory was edited after the import, its metadata may have lost the table hash.
        if table == memory.table or (table is None and is_changed_here(entry)):
            return entry

        # A matching key could be a coincidence, so the stored row's other columns must also match.
        stored_columns = entry.metadata.keys() - {TABLE, IMPORTED_VERSION}
        if table is None and stored_columns <= memory.metadata.keys():
            return entry
        shares_cell = any(entry.metadata[column] == memory.metadata.get(column) for column in stored_columns)
        return entry if shares_cell or not stored_columns else None

    def _separate_ids(self, memory: ExportedMemory) -> ExportedMemory:
        """Give a row a unique key if a row with a different subject has the same id, as in translated FAQs."""
        subject = memory.metadata.get(SUBJECT)
        if subject is None:
            return memory
        own_key = f"{memory.key}/{hash_text(subject)}"
        if own_key in self._entries or self._subjects_by_key.setdefault(memory.key, subject) != subject:
            return replace(memory, key=own_key)
        return memory

    def _report_columns(self, rows: Sequence[SharedRow]) -> None:
        name = rows[0].item.table_name
        self._report.add_shared_columns(name, _list_columns(rows))
        for column in dict.fromkeys(column for row in rows for column in row.forms.long_columns):
            self._report.notices.append(
                f"{name}: cells of over {SUBJECT_CHARACTERS} characters in the column {column!r} are only metadata."
                " To share them, rename the column to `question` or `title`"
            )


def _list_columns(rows: Sequence[SharedRow]) -> list[str]:
    return list(dict.fromkeys(column for row in rows for column in row.get_form("with_subject").columns))

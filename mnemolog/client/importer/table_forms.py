"""Choose the format for each shared table's rows (see `RowForms`).

A table imported by an earlier release keeps its format, even for new rows and after it moves. Its other columns were
not shared then and may be private, so they are only shared with `new_form`.

A memory's metadata indicates its format: `SUBJECT` means "with_subject", `TABLE` alone means "with_question", and
neither suggests "personal". `TABLE` is a hash of the row's file path.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import Literal, NamedTuple

from mnemolog.client.importer.fields import hash_text
from mnemolog.client.importer.items import TABLE, ExportedMemory, RowForm, RowForms
from mnemolog.client.importer.table_rows import SUBJECT_CHARACTERS
from mnemolog.client.importer.target import IMPORTED_VERSION, RETIRED_BY_IMPORT, Target, is_changed_here
from mnemolog.client.models import Entry
from mnemolog.domain.sharing import SHARED
from mnemolog.domain.text.page_subjects import SUBJECT

_FormName = Literal["personal", "with_question", "with_subject"]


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


class ChosenRow(NamedTuple):
    """A row in its chosen format. `former` is the version that is already stored, if that differs.

    If `is_tracked` is true, the row is retired when its table has a new answer. Rows in the 0.6.0 format are not
    tracked.
    """

    memory: ExportedMemory
    former: ExportedMemory
    is_tracked: bool


class TableForms:
    """Recognizes previously imported tables among an agent's shared memories."""

    def __init__(self, target: Target, agent: str, *, new_form: bool) -> None:
        self._report = target.report
        self._new_form = new_form
        self._subjects_by_key: dict[str, str] = {}

        retired = target.list_memories(user=SHARED, agent=agent, retired=True)
        entries = [entry for entry in retired if RETIRED_BY_IMPORT not in entry.metadata]
        entries += target.list_memories(user=SHARED, agent=agent)
        self._entries = {entry.key: entry for entry in entries}
        self._tables = {str(entry.metadata.get(TABLE)) for entry in entries}
        self._tables_with_subjects = {str(entry.metadata.get(TABLE)) for entry in entries if SUBJECT in entry.metadata}

    def choose(self, rows: Sequence[SharedRow]) -> Iterator[ChosenRow]:
        """Yield a table's rows in the chosen format, and report which columns are shared."""
        form = "with_subject" if self._new_form else self._find_stored_form(rows)
        self._report_columns(rows, form)
        for row in rows:
            memory = self._separate_ids(row.get_form(form).memory)
            yield ChosenRow(memory, self._find_former(row, memory), is_tracked=form != "personal")

    def _find_stored_form(self, rows: Sequence[SharedRow]) -> _FormName:
        table = rows[0].item.table
        if table in self._tables_with_subjects:
            return "with_subject"
        if table in self._tables:
            return "with_question"

        # The file is new, has moved, or was imported before paths were stored, so check its rows.
        stored_forms = {self._find_row_form(row) for row in rows}
        newest_first: tuple[_FormName, ...] = ("with_subject", "with_question", "personal")
        return next((form for form in newest_first if form in stored_forms), "with_subject")

    def _find_row_form(self, row: SharedRow) -> _FormName | None:
        entry = self._entries.get(row.get_form("with_subject").memory.key)
        if entry and SUBJECT in entry.metadata:
            return "with_subject"

        with_question = row.get_form("with_question").memory
        entry = self._find_earlier_entry(with_question)
        if entry and (TABLE in entry.metadata or with_question.key != row.item.key):
            return "with_question"
        return "personal" if self._find_earlier_entry(row.item) else None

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

    def _find_former(self, row: SharedRow, memory: ExportedMemory) -> ExportedMemory:
        # Prefer a form that is stored unchanged to one whose text was corrected.
        edited = memory
        for former in (row.get_form("with_question").memory, row.item):
            entry = self._find_earlier_entry(former)
            if entry is None or former.text == memory.text:
                continue
            if entry.text == former.text:
                return former
            edited = former
        return edited

    def _separate_ids(self, memory: ExportedMemory) -> ExportedMemory:
        """Give a row a unique key if a row with a different subject has the same id, as in translated FAQs."""
        subject = memory.metadata.get(SUBJECT)
        if subject is None:
            return memory
        own_key = f"{memory.key}/{hash_text(subject)}"
        if own_key in self._entries or self._subjects_by_key.setdefault(memory.key, subject) != subject:
            return replace(memory, key=own_key)
        return memory

    def _report_columns(self, rows: Sequence[SharedRow], form: _FormName) -> None:
        name = rows[0].item.table_name
        shared = _list_columns(rows, form)
        self._report.add_shared_columns(name, shared)

        if unshared := [column for column in _list_columns(rows, "with_subject") if column not in shared]:
            self._report.add_earlier_forms([name], f"also share {', '.join(map(repr, unshared))}")
        if form == "with_subject":
            for column in dict.fromkeys(column for row in rows for column in row.forms.long_columns):
                self._report.notices.append(
                    f"{name}: cells of over {SUBJECT_CHARACTERS} characters in the column {column!r} are only metadata."
                    " To share them, rename the column to `question` or `title`"
                )


def _list_columns(rows: Sequence[SharedRow], form: _FormName) -> list[str]:
    return list(dict.fromkeys(column for row in rows for column in row.get_form(form).columns))

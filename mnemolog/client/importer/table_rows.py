"""Convert a table row's cells to the fields of a message or memory.

Shared rows are recalled individually, so each starts with its *subject*: the short cells before the text, labelled with
their column names. Title and question cells need no label, and may also come after the text.

    Country,Question,Answer,Owner
    Peru,Dogs?,Yes.,Ann             ->  Country: Peru / Dogs?: Yes.
"""

from __future__ import annotations

import json
import re
from collections.abc import Sequence
from contextlib import suppress
from typing import Any, NamedTuple

from mnemolog.client.importer.fields import EXPIRY_FIELDS, MORE_USER_FIELDS, TEXT_FIELDS, USER_FIELDS
from mnemolog.domain.text.page_subjects import LABEL_COLUMNS
from mnemolog.domain.values.numbers import parse_or_keep

_MEMORY_FIELDS = ("memory", "fact", "note")
_ANSWER_FIELDS = ("answer", "answers")
TEXT_COLUMNS = (*_MEMORY_FIELDS, *TEXT_FIELDS, *_ANSWER_FIELDS)
"""The columns that may contain a row's text, in order of preference.

Don't change the order, because a user's memories are identified by their text.
"""
_SHARED_TEXT_COLUMNS = ("memory", "fact", *_ANSWER_FIELDS, *TEXT_FIELDS, "note")
"""The columns that may contain a shared row's text, in order of preference."""
_PARSED_COLUMNS = frozenset((*USER_FIELDS, *MORE_USER_FIELDS, *EXPIRY_FIELDS, "agent", "agent_id", "metadata"))
"""These columns become a memory's owner, expiry or metadata, so they are not part of the subject."""
_BOOKKEEPING_COLUMN = re.compile(
    r"(?:question_|faq_|row_|uu)?id|#|n[or]\.?|row|index|hash|timestamp|ts|unnamed:_0"
    r"|(?:last_|date_)?(?:created?|updated?|edited|modified)(?:_(?:at|on|by|time|date))?"
)
"""Matches columns such as `id`, `No.` or `last_edited_time`. They can change, so they are not part of the subject."""
SUBJECT_CHARACTERS = 300


class Cell(NamedTuple):
    """A table cell. `heading` is the column's original name, such as "First Name", and `name` is `first_name`."""

    name: str
    heading: str
    value: str


class RowFields(NamedTuple):
    """A row converted to memory fields, and the cells that were used."""

    fields: dict[str, Any]
    cells: Sequence[Cell]
    subject: str = ""


class TableRow(dict[str, Any]):
    """A table row, converted to each of the formats in `RowForms`.

    The dict holds the fields of a personal memory. `long_cells` lists cells that are too long to include in the
    subject.
    """

    personal: RowFields
    with_question: RowFields
    with_subject: RowFields
    long_cells: Sequence[Cell]


def parse_memory_row(cells: Sequence[Cell], *, has_author: bool) -> dict[str, Any]:
    """Convert cells to a `TableRow`, or to a plain dict if the row has no text."""
    filled = [cell for cell in cells if cell.value]
    text = _find_cell(filled, _SHARED_TEXT_COLUMNS)
    if text is None:
        return parse_row(cells)

    by_name = {cell.name: cell for cell in filled}
    questions = [by_name[name] for name in LABEL_COLUMNS if name in by_name]
    with_question = _make_fields(cells, text, questions)
    personal = _make_personal_fields(cells, has_author=has_author) or with_question

    preceding = list(filter(_may_be_subject, filled[: filled.index(text)]))
    short_cells = [cell for cell in preceding if len(cell.value) <= SUBJECT_CHARACTERS]

    row = TableRow(personal.fields)
    row.personal = personal
    row.with_question = with_question
    row.with_subject = _make_fields(cells, text, [*short_cells, *questions])
    row.long_cells = [cell for cell in preceding if len(cell.value) > SUBJECT_CHARACTERS]
    return row


def find_subjects(row: object) -> frozenset[str]:
    """Return the subjects that a `TableRow` may be stored under, by this release or an earlier one."""
    return frozenset((row.with_subject.subject, row.with_question.subject) if isinstance(row, TableRow) else ())


def _make_personal_fields(cells: Sequence[Cell], *, has_author: bool) -> RowFields | None:
    """Build a personal memory from the text column. Return None if the text makes no sense without its question.

    Rows with an author may be chat messages, so we don't turn their text into a `memory` field.
    """
    if has_author:
        return RowFields(parse_row(cells), [cell for cell in cells if cell.name in {"memory", "content"}])
    text = _find_cell(cells, (*_MEMORY_FIELDS, *TEXT_FIELDS))
    return _make_fields(cells, text, []) if text and text.value else None


def _find_cell(cells: Sequence[Cell], preferred_names: Sequence[str]) -> Cell | None:
    return next((cell for name in preferred_names for cell in cells if cell.name == name), None)


def _may_be_subject(cell: Cell) -> bool:
    if not cell.name:  # pandas and R write row numbers under an empty heading.
        return not cell.value.isdigit()
    return not (cell.name in LABEL_COLUMNS or cell.name in _PARSED_COLUMNS or _BOOKKEEPING_COLUMN.fullmatch(cell.name))


def _make_fields(cells: Sequence[Cell], text: Cell, subject_cells: Sequence[Cell]) -> RowFields:
    fields = parse_row([cell._replace(name="memory") if cell is text else cell for cell in cells])
    subject = " / ".join(dict.fromkeys(map(_name_cell, subject_cells)))
    if subject:
        fields["memory"] = f"{subject}: {fields['memory']}"
    return RowFields(fields, [*subject_cells, text], subject)


def _name_cell(cell: Cell) -> str:
    if cell.name in LABEL_COLUMNS or not cell.heading:
        return cell.value
    return f"{cell.heading.rstrip(':')}: {' '.join(cell.value.split())}"


def parse_row(cells: Sequence[Cell]) -> dict[str, Any]:
    """Return the non-empty cells by column name."""
    row: dict[str, Any] = {cell.name: cell.value for cell in cells if cell.name and cell.value}
    if "memory" in row and row.get("id", "").isdigit():
        del row["id"]  # Row numbers aren't unique across tables, so identify the row by its text.
    if "date" in row and "time" in row:
        row["time"] = f"{row.pop('date')} {row['time']}"
    for name in row.keys() & {"metadata", "categories", "tags"}:
        with suppress(ValueError, RecursionError):
            row[name] = json.loads(row[name], parse_float=parse_or_keep)
    return row

"""Parse CSV as spreadsheets save it: with any common separator, and with title lines above the header."""

from __future__ import annotations

import csv
import json
import re
from collections.abc import Iterator, Sequence
from contextlib import suppress
from itertools import chain, islice
from typing import Any

from mnemolog.client.importer.fields import ROLE_FIELDS, TEXT_FIELDS
from mnemolog.client.importer.items import Problem, Record
from mnemolog.domain.notes import LABEL_COLUMNS
from mnemolog.domain.text_files import check_line
from mnemolog.domain.values.errors import Malformed

_MEMORY_FIELDS = ("memory", "fact", "note")
_ANSWER_FIELDS = ("answer", "answers")
_TEXT_COLUMNS = (*_MEMORY_FIELDS, *TEXT_FIELDS, *_ANSWER_FIELDS)
"""A person's memory is known by its text, so this order must stay."""
_SHARED_TEXT_COLUMNS = ("memory", "fact", *_ANSWER_FIELDS, *TEXT_FIELDS, "note")
_TITLE_LINES = 20
_MAX_CELL_CHARACTERS = 16 << 20


class TableRow(dict[str, Any]):
    """The fields of a row as a person's memory. `shared` has those of its shared form."""

    shared: dict[str, Any]


def read_table(lines: Iterator[str]) -> Iterator[Record | Problem]:
    """Yield the rows: messages if there is a column of roles, else memories. Raises Malformed."""
    csv.field_size_limit(max(csv.field_size_limit(), _MAX_CELL_CHARACTERS))
    head = list(islice(lines, _TITLE_LINES))
    header_line, separator, columns = _find_header(head)
    has_memories = set(columns).isdisjoint(ROLE_FIELDS) or set(columns).isdisjoint(TEXT_FIELDS)
    parse_row = _parse_memory_row if has_memories else _parse_row

    body = (f"{line}\n" for line in chain(head[header_line:], lines))
    rows = csv.reader(body, delimiter=separator, skipinitialspace=True, strict=True)
    while True:
        line = header_line + rows.line_num + 1
        try:
            cells = next(rows, None)
            if cells is None:
                return
            check_line(separator.join(cells), line)
        except (csv.Error, Malformed) as error:
            yield Problem(f"line {line}: the CSV cannot be read: {error}")
            continue

        if any(map(str.strip, cells[len(columns) :])):
            yield Problem(f"line {line}: it has more cells than the header; put texts with {separator!r} in quotes")
        elif row := parse_row(columns, cells):
            yield Record(f"line {line}", row)


def _find_header(lines: list[str]) -> tuple[int, str, list[str]]:
    """Return the number of the header's line, its separator and its columns.

    Raises Malformed if no line names a column for the text.
    """
    candidates = []
    for number, line in enumerate(lines, 1):
        for separator in ",;\t|":
            cells = next(csv.reader([line[:10_000]], delimiter=separator, skipinitialspace=True), [])
            columns = [re.sub(r"[\s-]+|(?<=[a-z])(?=[A-Z])", "_", cell.strip()).lower() for cell in cells]
            if not set(columns).isdisjoint(_TEXT_COLUMNS):
                candidates.append((number, separator, columns))
    if not candidates:
        message = f"the CSV needs a header with a column for the text: one of {', '.join(_TEXT_COLUMNS)}"
        raise Malformed(message)
    # A title above the table may be a single word such as "Note", so a line with several columns is preferred.
    return next((header for header in candidates if sum(map(bool, header[2])) > 1), candidates[0])


def _parse_memory_row(columns: list[str], cells: list[str]) -> dict[str, Any]:
    """Return a row with its text as `memory`. In the shared form, the text begins with the title and the question."""
    personal = _parse_row(_rename_text_column(columns, _TEXT_COLUMNS), cells)
    filled = {name for name, cell in zip(columns, cells, strict=False) if cell.strip()}
    shared = _parse_row(_rename_text_column(columns, [name for name in _SHARED_TEXT_COLUMNS if name in filled]), cells)
    if "memory" not in shared:
        return personal

    labels = dict.fromkeys(shared[name] for name in LABEL_COLUMNS if name in shared)
    if labels:
        shared["memory"] = f"{' / '.join(labels)}: {shared['memory']}"

    has_only_answers = set(columns).isdisjoint((*_MEMORY_FIELDS, *TEXT_FIELDS))
    row = TableRow(shared if has_only_answers or "memory" not in personal else personal)
    row.shared = shared
    return row


def _rename_text_column(columns: list[str], preferred: Sequence[str]) -> list[str]:
    index = next((columns.index(name) for name in preferred if name in columns), None)
    return ["memory" if place == index else name for place, name in enumerate(columns)]


def _parse_row(columns: list[str], cells: list[str]) -> dict[str, Any]:
    row: dict[str, Any] = {
        name: cell.strip() for name, cell in zip(columns, cells, strict=False) if name and cell.strip()
    }
    if "memory" in row and row.get("id", "").isdigit():
        del row["id"]  # every table has a row 1, so the text identifies the memory
    if "date" in row and "time" in row:
        row["time"] = f"{row.pop('date')} {row['time']}"
    for name in row.keys() & {"metadata", "categories", "tags"}:
        with suppress(ValueError, RecursionError):
            row[name] = json.loads(row[name])
    return row

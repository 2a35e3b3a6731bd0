"""Parse CSV as spreadsheets save it: with any common separator, and with title lines above the header."""

from __future__ import annotations

import csv
import json
import re
from collections.abc import Iterator
from contextlib import suppress
from itertools import chain, islice
from typing import Any

from mnemolog.client.importer.fields import ROLE_FIELDS, TEXT_FIELDS
from mnemolog.client.importer.items import Problem, Record
from mnemolog.domain.text_files import check_line
from mnemolog.domain.values.errors import Malformed

_MEMORY_FIELDS = ("memory", "fact", "note")
_TEXT_COLUMNS = (*_MEMORY_FIELDS, *TEXT_FIELDS)
_TITLE_LINES = 20
_MAX_CELL_CHARACTERS = 16 << 20


def read_table(lines: Iterator[str]) -> Iterator[Record | Problem]:
    """Yield the rows: messages if there is a column of roles, else memories. Raises Malformed."""
    csv.field_size_limit(max(csv.field_size_limit(), _MAX_CELL_CHARACTERS))
    head = list(islice(lines, _TITLE_LINES))
    header_line, separator, columns = _find_header(head)
    if set(columns).isdisjoint(ROLE_FIELDS) or set(columns).isdisjoint(TEXT_FIELDS):
        columns[columns.index(next(name for name in _TEXT_COLUMNS if name in columns))] = "memory"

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
        elif row := _parse_row(columns, cells):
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

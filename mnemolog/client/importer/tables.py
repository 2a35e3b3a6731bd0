"""Parse CSV as spreadsheets save it: with any common separator, and with title lines above the header."""

from __future__ import annotations

import csv
import re
from collections.abc import Iterable, Iterator
from itertools import chain, islice, zip_longest
from typing import NamedTuple

from mnemolog.client.importer.fields import ROLE_FIELDS, TEXT_FIELDS, find_role
from mnemolog.client.importer.items import Problem, Record
from mnemolog.client.importer.table_rows import TEXT_COLUMNS, Cell, parse_memory_row, parse_row
from mnemolog.domain.text_files import check_line
from mnemolog.domain.values.errors import Malformed

_SAMPLE_LINES = 500  # how many are read to tell whether the column `author` has roles
_LEAST_ROLE_SHARE = 1 / 3
"""In a chat, at least the assistant is named by its role. Among the authors of articles, a Claude is rare."""
_TITLE_LINES = 20  # The header must be within so many lines.
_MAX_CELL_CHARACTERS = 16 << 20


class _Header(NamedTuple):
    """The number of the header's `line`, and its columns: their `headings` as written, and their `names`."""

    line: int
    separator: str
    headings: list[str]
    names: list[str]


def read_table(lines: Iterator[str]) -> Iterator[Record | Problem]:
    """Yield the rows: messages if there is a column of roles, else memories. Raises Malformed."""
    csv.field_size_limit(max(csv.field_size_limit(), _MAX_CELL_CHARACTERS))
    head = list(islice(lines, _TITLE_LINES))
    header = _find_header(head)

    has_text = not set(header.names).isdisjoint(TEXT_FIELDS)
    role_columns = set(header.names).intersection(ROLE_FIELDS) if has_text else set()
    is_chat = bool(role_columns)
    if role_columns == {"author"}:
        # An author may be a chat's role or an article's writer, so look at the values.
        head += islice(lines, _SAMPLE_LINES)
        is_chat = _has_roles(_read_cells(head[header.line :], header))

    for record in _read_cells(chain(head[header.line :], lines), header):
        if isinstance(record, Problem):
            yield record
            continue
        row = parse_row(record.value) if is_chat else parse_memory_row(record.value, has_author=bool(role_columns))
        if row:
            yield Record(record.place, row)


def _has_roles(records: Iterable[Record | Problem]) -> bool:
    """Tell whether the authors of a table are roles, such as `user` and `assistant`."""
    rows = [parse_row(record.value) for record in records if isinstance(record, Record)]
    roles = [find_role(row) for row in rows if row]
    if "user" in roles and "assistant" in roles:
        return True
    return sum(map(bool, roles)) >= _LEAST_ROLE_SHARE * len(roles)


def _read_cells(lines: Iterable[str], header: _Header) -> Iterator[Record | Problem]:
    """Yield each row below the header as a list with a cell for each column."""
    separator, width = header.separator, len(header.names)
    rows = csv.reader((f"{line}\n" for line in lines), delimiter=separator, skipinitialspace=True, strict=True)
    while True:
        line = header.line + rows.line_num + 1
        try:
            values = next(rows, None)
            if values is None:
                return
            check_line(separator.join(values), line)
        except (csv.Error, Malformed) as error:
            yield Problem(f"line {line}: the CSV cannot be read: {error}")
            continue

        values = [value.strip() for value in values]
        if any(values[width:]):
            yield Problem(f"line {line}: more cells than the header has. Quote any text that contains {separator!r}")
        elif any(values):
            columns = zip_longest(header.names, header.headings, values[:width], fillvalue="")
            yield Record(f"line {line}", [Cell(*column) for column in columns])


def _find_header(lines: list[str]) -> _Header:
    """Return the first line that names a column for the text. Raises Malformed if there is none."""
    candidates = []
    for number, line in enumerate(lines, 1):
        for separator in ",;\t|":
            cells = next(csv.reader([line[:10_000]], delimiter=separator, skipinitialspace=True), [])
            headings = [cell.strip() for cell in cells]
            # "User ID", "user-id" and "userId" all become "user_id".
            names = [re.sub(r"[\s-]+|(?<=[a-z])(?=[A-Z])", "_", heading).lower() for heading in headings]
            if not set(names).isdisjoint(TEXT_COLUMNS):
                candidates.append(_Header(number, separator, headings, names))
    if not candidates:
        message = f"the CSV needs a header with a column for the text: one of {', '.join(TEXT_COLUMNS)}"
        raise Malformed(message)

    # A title above the table may be a single word such as "Note", so a line with several columns is preferred.
    return next((header for header in candidates if sum(map(bool, header.names)) > 1), candidates[0])

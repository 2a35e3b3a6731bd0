"""Parse CSV files saved by spreadsheets, with any common separator and optional title lines above the header."""

from __future__ import annotations

import csv
import re
from collections import deque
from collections.abc import Iterable, Iterator
from contextlib import suppress
from itertools import chain, islice, zip_longest
from typing import NamedTuple

from mnemolog.client.importer.fields import MORE_USER_FIELDS, ROLE_FIELDS, TEXT_FIELDS, USER_FIELDS, find_role
from mnemolog.client.importer.items import Problem, Record
from mnemolog.client.importer.table_rows import TEXT_COLUMNS, Cell, find_subjects, parse_memory_row, parse_row
from mnemolog.domain.text.page_subjects import LABEL_COLUMNS
from mnemolog.domain.values.errors import Malformed
from mnemolog.inputs.text_files import check_line

_SAMPLE_LINES = 500  # how many lines to read to decide whether `author` contains roles
_LEAST_ROLE_SHARE = 1 / 3
"""The fraction of `author` values that must be role names, such as "assistant", for a table to count as a chat."""
_TITLE_LINES = 20  # The header must be within this many lines.
_MAX_CELL_CHARACTERS = 16 << 20


class _Header(NamedTuple):
    line: int
    separator: str
    headings: list[str]
    names: list[str]


class _Lines:
    """A line iterator for `csv.reader` that remembers the lines of the current row, so that it can rewind."""

    def __init__(self, lines: Iterable[str], number: int) -> None:
        self._lines = iter(lines)
        self._unread: deque[str] = deque()
        self.number = number
        self.row: list[str] = []

    def __iter__(self) -> Iterator[str]:
        return self

    def __next__(self) -> str:
        line = self._unread.popleft() if self._unread else next(self._lines)
        self.row.append(line)
        self.number += 1
        return f"{line}\n"

    def rewind(self) -> None:
        """End the current row after its first line, so that the others are read again."""
        while len(self.row) > 1:
            self._unread.appendleft(self.row.pop())
            self.number -= 1


def read_table(lines: Iterator[str]) -> Iterator[Record | Problem]:
    """Yield the rows as messages if there is a role column, and otherwise as memories. Raises Malformed."""
    csv.field_size_limit(max(csv.field_size_limit(), _MAX_CELL_CHARACTERS))
    head = list(islice(lines, _TITLE_LINES))
    header = _find_header(head)

    has_text = not set(header.names).isdisjoint(TEXT_FIELDS)
    role_columns = set(header.names).intersection(ROLE_FIELDS) if has_text else set()
    is_chat = bool(role_columns)
    if role_columns == {"author"}:
        # The author column may hold chat roles or people's names, so check its values.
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
    rows = [parse_row(record.value) for record in records if isinstance(record, Record)]
    roles = [find_role(row) for row in rows if row]
    if "user" in roles and "assistant" in roles:
        return True
    return sum(map(bool, roles)) >= _LEAST_ROLE_SHARE * len(roles)


def _read_cells(lines: Iterable[str], header: _Header) -> Iterator[Record | Problem]:
    feed = _Lines(lines, header.line)
    rows = csv.reader(feed, delimiter=header.separator, skipinitialspace=True, strict=True)
    while True:
        line = feed.number + 1
        feed.row.clear()
        try:
            values = next(rows)
        except StopIteration:
            return
        except Malformed as error:
            # The rest of the file is unreadable, so we can't list the subjects of the missing rows.
            yield Problem(f"line {line}: the CSV cannot be read: {error}")
            return
        except csv.Error as error:
            if _are_swallowed_rows(feed.row[1:], header):
                feed.rewind()
            loss = f"; all up to line {feed.number} is left out" if feed.number > line else ""
            detail = f"line {line}: the CSV cannot be read: {error}{loss}"
            yield Problem(detail, subjects=_guess_subjects(feed.row, header))
            continue

        if flaw := _find_flaw(values, line, header):
            yield Problem(f"line {line}: {flaw}", subjects=_find_row_subjects(values, header))
        elif any(map(str.strip, values)):
            yield Record(f"line {line}", _make_cells(values, header))


def _find_flaw(values: list[str], line: int, header: _Header) -> str:
    try:
        check_line(header.separator.join(values), line)
    except Malformed as error:
        return f"the CSV cannot be read: {error}"
    if any(map(str.strip, values[len(header.names) :])):
        return f"more cells than the header has. Quote any text that contains {header.separator!r}"
    return ""


def _make_cells(values: list[str], header: _Header) -> list[Cell]:
    columns = zip_longest(header.names, header.headings, map(str.strip, values[: len(header.names)]), fillvalue="")
    return [Cell(*column) for column in columns]


def _are_swallowed_rows(lines: list[str], header: _Header) -> bool:
    """Return whether the lines after an unclosed quotation mark are rows, rather than the rest of a cell.

    This only applies to tables of questions or titles. In a table with users, one user's text could forge another's
    row.
    """
    names = set(header.names)
    if names.isdisjoint(LABEL_COLUMNS) or not names.isdisjoint((*ROLE_FIELDS, *USER_FIELDS, *MORE_USER_FIELDS)):
        return False

    for line in filter(str.strip, lines):
        before_quote, quote, _ = line.partition('"')
        continues_cell = quote and before_quote.rpartition(header.separator)[2].strip()
        if continues_cell or len(_split_line(line, header)) != len(header.names):
            return False
    # Only allow quotes on the last line, so that no line has to be parsed more than twice.
    return not any('"' in line.replace('""', "") for line in lines[:-1])


def _split_line(line: str, header: _Header) -> list[str]:
    """Split one line into values, tolerating unbalanced quotes."""
    with suppress(csv.Error):  # raised if a cell exceeds the size limit
        return next(csv.reader([line], delimiter=header.separator, skipinitialspace=True))
    return []


def _guess_subjects(lines: list[str], header: _Header) -> frozenset[str]:
    subjects: set[str] = set()
    for line in lines:
        pieces = line.split(header.separator)
        for values in (_split_line(line, header), pieces, [piece.strip(' "') for piece in pieces]):
            subjects |= _find_row_subjects(values, header)
    return frozenset(subjects)


def _find_row_subjects(values: list[str], header: _Header) -> frozenset[str]:
    return find_subjects(parse_memory_row(_make_cells(values, header), has_author=False))


def _find_header(lines: list[str]) -> _Header:
    """Find the first line that contains a text column. Raises Malformed if there is none."""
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

    # Prefer a line with several columns, because a title above the table may be a single word such as "Note".
    return next((header for header in candidates if sum(map(bool, header.names)) > 1), candidates[0])

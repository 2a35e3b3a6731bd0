"""Map the values of a damaged database's records to column names.

An orphaned page does not identify its table, so the table is inferred from the number of values. Each class lists the
columns in stored order. The values are not validated, and may be damaged or from another table.
"""

from __future__ import annotations

from typing import NamedTuple


class FactColumns(NamedTuple):
    """A row of `facts`. A control record has no stream, and a tombstone has neither a stream nor a value."""

    key: object
    stream: object
    headers: object
    value: object


class CommandColumns(NamedTuple):
    """A row of `commands`. The key is the command's slot, as text."""

    id: object
    key: object
    headers: object
    value: object
    time: object


class ViewColumns(NamedTuple):
    """A row of `view_rows`."""

    key: object
    fields: object
    checksum: object


class UncheckedViewColumns(NamedTuple):
    """A row of `view_rows` from the first release, which had no checksums."""

    key: object
    fields: object


class FactKeyColumns(NamedTuple):
    """An entry of the index `facts_key`."""

    key: object
    rowid: object


class ViewMetaColumns(NamedTuple):
    """A row of `view_meta`."""

    name: object
    value: object


class UsageColumns(NamedTuple):
    """A row of `usage`."""

    key: object
    tenant: object
    first: object
    agent: object
    invoker: object
    stream: object
    actor: object
    value: object


class UsageTimeColumns(NamedTuple):
    """An entry of the index `usage_time`."""

    tenant: object
    first: object
    key: object


class LastUseColumns(NamedTuple):
    """A row of `last_uses`."""

    tenant: object
    actor: object
    at: object


def name_row(values: tuple[object, ...]) -> tuple[object, ...] | None:
    """Return the named columns of a record with a rowid, or None if no table fits."""
    # SQLite stores NULL in place of the first column, which is the rowid.
    if not values or values[0] is not None:
        return None

    columns = values[1:]
    for table in (FactColumns, CommandColumns, ViewColumns, UncheckedViewColumns):
        if len(columns) == len(table._fields):
            return table(*columns)
    return None


def name_entry(values: tuple[object, ...]) -> tuple[object, ...] | None:
    """Return the named columns of a record without a rowid, or None if no table or index fits.

    If an index and a table have the same width, only the index has a number as its second value.
    """
    is_index = len(values) > 1 and isinstance(values[1], int)
    tables = (FactKeyColumns, UsageTimeColumns) if is_index else (ViewMetaColumns, LastUseColumns, UsageColumns)
    for table in tables:
        if len(values) == len(table._fields):
            return table(*values)
    return None

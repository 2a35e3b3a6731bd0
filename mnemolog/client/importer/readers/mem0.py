"""Read memories from Mem0 and OpenMemory, and table rows with similar fields.

For example:

    {"id": "m1", "memory": "Likes tea", "user_id": "ann", "categories": ["food"]}
    {"user": {"id": "u1", "user_id": "ann"}, "memories": [{"content": "Likes tea", "state": "active"}]}
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import replace
from datetime import datetime, timedelta

from mnemolog.client.importer.fields import (
    EXPIRY_FIELDS,
    SPEAKER_CHARACTERS,
    TIME_FIELDS,
    USER_FIELDS,
    Fields,
    Source,
    as_dict,
    as_list,
    find_name,
    find_role,
    guess_user,
    hash_text,
)
from mnemolog.client.importer.items import ExportedMemory, Item, RowForm, RowForms, Skipped
from mnemolog.client.importer.owner_hints import find_owner_hints
from mnemolog.client.importer.table_rows import RowFields, TableRow
from mnemolog.domain.text.page_subjects import SUBJECT

_TEXT_FIELDS = ("memory", "content", "text")
_PARSED_FIELDS = {"id", "agent_id", "agent", *_TEXT_FIELDS, *USER_FIELDS, *TIME_FIELDS}
_BOOKKEEPING = {"hash", "score", "updated_at", "state", "category_ids", "structured_attributes", "embedding", "vector"}
"""Internal Mem0 and OpenMemory fields, which are not copied to the metadata."""
_NEVER = "2199-12-31"
"""Databases use a far-future date to mean "never", so later expiry dates are ignored."""


def accepts(record: Fields) -> bool:
    """Return whether a record is a memory, an OpenMemory backup, or a table row that could be a memory."""
    return _is_memory(record) or isinstance(record.get("memories"), list) or isinstance(record, TableRow)


def _is_memory(record: Fields) -> bool:
    is_of_open_memory = "state" in record and "content" in record and find_role(record) is None
    return is_of_open_memory or isinstance(record.get("memory"), str)


def read(record: Fields, source: Source) -> Iterator[Item]:
    """Yield the active memories. Categories and other fields become metadata."""
    if not isinstance(record.get("memories"), list):
        yield _parse_table_row(record, source) if isinstance(record, TableRow) else _parse_memory(record, source)
        return

    owner = as_dict(record.get("user"))
    name = find_name(owner, "user_id") or find_name(record, *USER_FIELDS)
    categories = {
        find_name(category, "id"): category.get("name") for category in map(as_dict, as_list(record.get("categories")))
    }

    for memory in record["memories"]:
        row = dict(as_dict({"memory": memory} if isinstance(memory, str) else memory))
        # Replace OpenMemory's internal user id with the user's name.
        if find_name(row, *USER_FIELDS) in {"", find_name(owner, "id")}:
            row["user_id"] = name
        row.setdefault("categories", [categories.get(str(key), key) for key in as_list(row.get("category_ids"))])
        yield _parse_memory(row, source)


def _parse_table_row(row: TableRow, source: Source) -> Item:
    """Convert a row to a memory in every format, because we don't yet know whether it will be shared."""
    personal = _parse_memory(row if _is_memory(row) else row.with_question.fields, source)
    if not isinstance(personal, ExportedMemory):
        return personal

    forms = RowForms(
        RowForm(personal, _list_headings(row.personal)),
        RowForm(_make_memory(row.with_question.fields, source), _list_headings(row.with_question)),
        RowForm(_make_memory_with_subject(row, source), _list_headings(row.with_subject)),
        long_columns=tuple(cell.heading for cell in row.long_cells),
    )
    memory = replace(personal, forms=forms)
    if _is_memory(row):
        return memory

    # The row may have been written by someone other than the user, so only shared imports accept it.
    author = find_name(row, "author")[:SPEAKER_CHARACTERS]
    return Skipped(role=author, cause="unknown role" if author else "unknown form", shared_row=memory)


def _make_memory_with_subject(row: TableRow, source: Source) -> ExportedMemory:
    """Convert a row to the latest shared format, in which the text starts with the subject cells."""
    fields, cells, subject = row.with_subject
    memory = _make_memory(fields, source)
    # Keep subject columns named `state` or `score` in the metadata, even though Mem0 uses those names internally.
    metadata = {cell.name: cell.value for cell in cells[:-1] if cell.name} | memory.metadata | {SUBJECT: subject}

    key = memory.key
    # Add the long cells to the key, so that rows that differ only in those cells stay separate.
    if row.long_cells and "id" not in fields:
        key += "/" + hash_text("\n".join(cell.value for cell in row.long_cells))
    return replace(memory, key=key, metadata=metadata)


def _list_headings(form: RowFields) -> tuple[str, ...]:
    return tuple(cell.heading or "(unnamed)" for cell in form.cells)


def _parse_memory(row: Fields, source: Source) -> Item:
    if row.get("state") in ("deleted", "archived", "paused") or row.get("event") == "DELETE":
        return Skipped(cause="deleted")
    if not find_name(row, *_TEXT_FIELDS):
        return Skipped(cause="no text")
    return _make_memory(row, source)


def _make_memory(row: Fields, source: Source) -> ExportedMemory:
    text = find_name(row, *_TEXT_FIELDS)
    metadata = {
        name: value
        for name, value in row.items()
        if name not in _PARSED_FIELDS and name not in _BOOKKEEPING and value not in (None, "", [], {})
    }
    for name in ("metadata", "metadata_"):
        if isinstance(metadata.get(name), dict):
            metadata |= metadata.pop(name)

    identifier = find_name(row, "id")
    return ExportedMemory(
        f"mem0/{identifier}" if identifier else f"import/{hash_text(text)}",
        text,
        find_name(row, *USER_FIELDS) or guess_user(row),
        find_name(row, "agent_id", "agent"),
        metadata,
        source.find_time(row, (*TIME_FIELDS, "updated_at")),
        _find_expiry({**metadata, **row}, source),
        owner_hints=find_owner_hints(row),
    )


def _find_expiry(fields: Fields, source: Source) -> str | None:
    """Return a memory's expiry timestamp, or None. A date without a time expires at the end of that day."""
    for name in EXPIRY_FIELDS:
        if time := source.find_time(fields, [name]):
            # Treat midnight as a plain date, unless the export gave a time of day or a Unix timestamp.
            is_date_only = time.endswith("T00:00:00+00:00") and not re.search(r"\d:\d|\d{9}", str(fields[name]))
            if time >= _NEVER:
                return None
            return (datetime.fromisoformat(time) + timedelta(days=is_date_only)).isoformat()
    return None

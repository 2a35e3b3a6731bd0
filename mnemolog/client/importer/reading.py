"""Turn files into items: detect the format of each record, and hand it to its reader."""

from __future__ import annotations

import json
import sqlite3
from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack, closing
from itertools import groupby
from pathlib import Path

from mnemolog.client.importer.fields import ROLE_FIELDS, USER_FIELDS, Fields, Source, as_dict, find_name, find_role
from mnemolog.client.importer.files import NOTES, TABLES, ExportFile, find_files
from mnemolog.client.importer.items import Chat, ExportedMemory, Item, Problem, Record, Skipped
from mnemolog.client.importer.json_stream import JsonStream
from mnemolog.client.importer.readers import (
    FORMATS,
    Reader,
    RowReader,
    chatgpt,
    claude,
    claude_code,
    markdown,
    mcp_graph,
    mem0,
    messages,
)
from mnemolog.client.importer.tables import read_table
from mnemolog.domain import text_files
from mnemolog.domain.values.errors import Malformed

READERS: tuple[Reader, ...] = (chatgpt, claude, messages, mem0, mcp_graph)
ROW_READERS: tuple[RowReader, ...] = (claude_code, messages)
_WRAPPERS = ("results", "conversations", "chats", "items", "data")
_DEEPEST = 4


def read_exports(
    paths: Iterable[Path], *, day_first: bool | None = None, on_progress: Callable[[int, int], None] | None = None
) -> Iterator[Item]:
    """Yield what is in files, folders and zip archives. `on_progress` gets the bytes read, and their total.

    Raises Malformed or Unavailable, before the first item, for a path that cannot be opened.
    """
    with ExitStack() as archives:
        exports = {path: find_files(path, archives) for path in paths}
        done, total = 0, sum(file.size for files in exports.values() for file in files)

        def read_blocks(file: ExportFile) -> Iterator[bytes]:
            nonlocal done
            for block in file.read_blocks():
                yield block
                done += len(block)
                if on_progress is not None:
                    on_progress(done, max(done, total))

        for path, files in exports.items():
            understood = 0
            for file in files:
                before = understood
                for item in _read_file(file, read_blocks(file), Source(file.path.stem, day_first)):
                    understood += isinstance(item, Chat | ExportedMemory)
                    yield Problem(f"{file.label}: {item.detail}") if isinstance(item, Problem) else item
                if understood == before and not file.named:
                    yield Skipped(0, file.label)
            if not understood:
                yield Problem(f"{path}: no message or memory was found in it. These formats are read: {FORMATS}")


def _read_file(file: ExportFile, blocks: Iterator[bytes], source: Source) -> Iterator[Item]:
    suffix = file.path.suffix.lower()
    try:
        if suffix in NOTES:
            lines = (text_files.check_line(line, number) for number, line in enumerate(text_files.lines(blocks), 1))
            yield from markdown.read_notes(lines, source.stem)
        elif suffix in TABLES:
            yield from read_records(read_table(text_files.lines(blocks)), source)
        else:
            yield from read_records(JsonStream(text_files.decode_blocks(blocks)), source)
    except Malformed as error:
        yield Problem(str(error))


def read_records(records: Iterable[Record | Problem], source: Source) -> Iterator[Item]:
    """Yield what is in the records of one file."""
    # Single messages of many conversations may be interleaved. They are sorted in a database without a name, which
    # SQLite moves to a file when it grows, and which does not outlive the process.
    with closing(sqlite3.connect("")) as rows:
        rows.execute("CREATE TABLE rows (reader, chat, place, fields)")
        for record in records:
            if isinstance(record, Problem):
                yield record
                continue
            for fields in _unwrap(record.value):
                yield from _guard(record.place, _route_record(fields, record.place, source, rows))
        ordered = rows.execute("SELECT * FROM rows ORDER BY reader, chat, rowid")
        for (reader, _), group in groupby(ordered, key=lambda row: row[:2]):
            places, chat = zip(*((place, json.loads(text)) for *_, place, text in group), strict=True)
            yield from _guard(f"the conversation from {places[0]}", ROW_READERS[reader].read_rows(chat, source))


def _unwrap(value: object, depth: int = 0) -> Iterator[Fields]:
    """Yield the records in lists, and in the envelopes of APIs."""
    if isinstance(value, list) and any(find_role(as_dict(one)) for one in value):
        value = {"messages": value}  # one of several conversations
    fields = as_dict(value)
    inner = value if isinstance(value, list) else next(filter(None, map(fields.get, _WRAPPERS)), None)
    if depth > _DEEPEST or not isinstance(inner, list) or find_role(fields) or any(r.accepts(fields) for r in READERS):
        yield fields
        return
    owner = find_name(fields, *USER_FIELDS)
    for one in inner:
        for record in _unwrap(one, depth + 1):
            yield {**record, "user_id": owner} if owner and not find_name(record, *USER_FIELDS) else record


def _route_record(fields: Fields, place: str, source: Source, rows: sqlite3.Connection) -> Iterator[Item]:
    """Read a record, or keep it in `rows` until its conversation is complete."""
    for reader in READERS:
        if reader.accepts(fields):
            yield from reader.read(fields, source)
            return
    for number, row_reader in enumerate(ROW_READERS):
        if (chat := row_reader.find_chat(fields)) is not None:
            rows.execute("INSERT INTO rows VALUES (?, ?, ?, ?)", (number, chat, place, json.dumps(fields)))
            return
    yield Skipped(role=find_name(fields, *ROLE_FIELDS)[:40])


def _guard(place: str, items: Iterator[Item]) -> Iterator[Item]:
    """Turn the error of one record into a problem, so that the others are still read."""
    try:
        yield from items
    except Malformed as error:
        yield Problem(f"{place}: {error}")
    except RecursionError:
        yield Problem(f"{place}: it is nested too deep")

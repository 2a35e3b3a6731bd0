"""Read the records of a damaged SQLite database from its bytes (https://sqlite.org/fileformat.html).

SQLite stops at the first damaged page and writes to the folder even when reading, and Python lacks its recovery
extension. This reader follows each page's cell list and skips free pages, so it never sees deleted rows.
"""

from __future__ import annotations

import math
import os
import struct
from collections.abc import Collection, Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any, BinaryIO, NamedTuple

_MAGIC = b"SQLite format 3\0"
_DEFAULT_PAGE_BYTES = 4_096
_PAGE_SIZES = {1 << power for power in range(9, 16)}  # 512 to 32,768 bytes
_FILE_HEADER_BYTES, _WAL_HEADER_BYTES, _FRAME_HEADER_BYTES = 100, 32, 24
_BIG_ENDIAN_WAL = b"\x37\x7f\x06\x83"
_INDEX_INTERIOR, _TABLE_INTERIOR, _INDEX_LEAF, _TABLE_LEAF = 2, 5, 10, 13
"""B-tree page types, from the first byte of the page header."""
_INTEGER_BYTES = {1: 1, 2: 2, 3: 3, 4: 4, 5: 6, 6: 8}
"""Integer sizes by serial type, the code that describes a column in a record header."""
_CONSTANTS = {0: None, 8: 0, 9: 1}
"""Serial types that encode the value itself, and take no bytes."""
_FIRST_BLOB_TYPE = 12
"""From this value upwards, even serial types are blobs and odd ones are text, of `(type - 12) // 2` bytes."""
_MORE_BYTES = 0x80  # set in every varint byte except the last
_UNREADABLE = (ValueError, IndexError, struct.error)
SCHEMA = "sqlite_master"


class Record(NamedTuple):
    """A table row. `rowid` is None for an index entry or a WITHOUT ROWID table."""

    rowid: int | None
    values: tuple[Any, ...]


@dataclass(slots=True)
class FileDamage:
    """Maps unreadable pages to their tables, and counts the damaged frames in the write-ahead log."""

    pages: dict[int, str] = field(default_factory=dict)
    frames: int = 0


class PageFile:
    """A database's pages, including the latest committed versions from its write-ahead log."""

    def __init__(self, database: BinaryIO, log: BinaryIO) -> None:
        self._database = database
        self._log = log
        self.damage = FileDamage()

        header = _read_at(database, 0, _FILE_HEADER_BYTES)
        size = int.from_bytes(header[16:18])  # the page size
        self.page_bytes = size if header.startswith(_MAGIC) and size in _PAGE_SIZES else _DEFAULT_PAGE_BYTES
        self.page_count = math.ceil(database.seek(0, os.SEEK_END) / self.page_bytes)
        self._frames: dict[int, int | None] = {}
        """The WAL offset of each page's latest version, or None if that version is damaged."""
        self._index_log()

    def read(self, number: int) -> bytes:
        """Return a page. Raises ValueError if it is missing."""
        page = b""
        if number in self._frames:
            if (start := self._frames[number]) is not None:
                page = _read_at(self._log, start, self.page_bytes)
        elif 0 < number <= self.page_count:
            page = _read_at(self._database, (number - 1) * self.page_bytes, self.page_bytes)
        if len(page) != self.page_bytes:
            message = f"page {number} is missing"
            raise ValueError(message)
        return page

    def _index_log(self) -> None:
        """Index the committed WAL frames. A damaged frame only costs us one page, unlike in SQLite.

        These byte ranges are used:

        - WAL header: magic 0:4, salts 16:24, checksum 24:32.
        - Frame: page number 0:4, page count 4:8 (0 unless it commits), salts 8:16, checksum 16:24, then the page.

        Each checksum continues the previous one, so a frame right after a gap cannot be checked.
        """
        header = _read_at(self._log, 0, _WAL_HEADER_BYTES).ljust(_WAL_HEADER_BYTES, b"\0")
        order = ">" if header.startswith(_BIG_ENDIAN_WAL) else "<"
        salts = header[16:24]
        previous_checksum = header[24:]

        frame_bytes = _FRAME_HEADER_BYTES + self.page_bytes
        end = self._log.seek(0, os.SEEK_END)
        starts = range(_WAL_HEADER_BYTES, end - frame_bytes + 1, frame_bytes)
        if starts and _compute_checksum(header[:24], bytes(8), order) != previous_checksum:
            # The header is damaged, so take the salts from the first frame that has any.
            frame_salts = (_read_at(self._log, start + 8, 8) for start in starts)
            salts = next((candidate for candidate in frame_salts if any(candidate)), salts)
            self.damage.frames += 1

        uncommitted: dict[int, int | None] = {}
        damaged = 0
        follows_gap = self.damage.frames > 0
        for start in starts:
            frame = _read_at(self._log, start, frame_bytes).ljust(frame_bytes, b"\0")
            number, pages_after_commit = struct.unpack_from(">II", frame)
            # Different salts mean a stale frame from before the WAL restarted. It only counts as damage if a commit
            # follows.
            if frame[8:16] != salts:
                damaged += 1
                follows_gap = True
                continue

            intact = follows_gap or _compute_checksum(frame[:8] + frame[24:], previous_checksum, order) == frame[16:24]
            previous_checksum = frame[16:24]
            follows_gap = False
            if intact:
                uncommitted[number] = start + _FRAME_HEADER_BYTES
            else:
                uncommitted[number] = None
                damaged += 1

            if pages_after_commit:
                self._frames |= uncommitted
                self.page_count = pages_after_commit
                self.damage.frames += damaged
                uncommitted = {}
                damaged = 0


class RecordReader:
    """Reads every tree in a database, followed by pages orphaned by damage."""

    def __init__(self, file: PageFile) -> None:
        self._file = file
        self._visited: set[int] = set()

    def read(self, tables: Collection[str]) -> Iterator[Record]:
        """Yield the records from these tables and indexes, and from pages whose table is unknown."""
        schema = list(self._read_tree(1, SCHEMA, with_records=True))
        for record in schema:
            match record.values:
                # type, name, tbl_name, rootpage, sql. Views and triggers have the root page 0.
                case (str(), str() as name, str(), int() as root, _) if root:
                    yield from self._read_tree(root, name, with_records=name in tables)

        if self._file.damage.pages or self._file.damage.frames:
            self._skip_free_pages()
            for number in range(2, self._file.page_count + 1):
                if number not in self._visited:
                    yield from self._read_stray_page(number)

    def _read_tree(self, root: int, name: str, *, with_records: bool) -> Iterator[Record]:
        """Walk a b-tree depth first, and yield its records if `with_records` is set.

        A page that is unreadable, is reached twice or has an unreadable record counts as damage to the tree `name`.
        """
        page_stack = [root]
        while page_stack:
            number = page_stack.pop()
            if number in self._visited:
                self._file.damage.pages.setdefault(number, name)
                continue
            self._visited.add(number)

            try:
                page = _TreePage(self._file, number)
                page_stack += reversed(page.list_children())
            except _UNREADABLE:
                self._file.damage.pages[number] = name
                # Mark the page as unvisited, so that the scan for orphaned pages can recover any readable cells.
                self._visited.discard(number)
                continue

            for record in page.read_records() if with_records else ():
                if record is None:
                    self._file.damage.pages[number] = name
                else:
                    yield record

    def _read_stray_page(self, number: int) -> Iterator[Record]:
        with suppress(*_UNREADABLE):
            yield from filter(None, _TreePage(self._file, number).read_records())

    def _skip_free_pages(self) -> None:
        with suppress(*_UNREADABLE):
            header = self._file.read(1)
            # Free pages may hold deleted rows. Marking them as visited keeps them out of the search for stray pages.
            trunk = int.from_bytes(header[32:36]) if header.startswith(_MAGIC) else 0
            while trunk and trunk not in self._visited:
                page = self._file.read(trunk)
                # A freelist trunk page contains the next trunk's number, a count, and that many free page numbers.
                next_trunk, count = struct.unpack_from(">II", page)
                self._visited.update((trunk, *struct.unpack_from(f">{count}I", page, 8)))
                trunk = next_trunk


class _TreePage:
    """A b-tree page. The constructor raises ValueError or struct.error for any other page."""

    def __init__(self, file: PageFile, number: int) -> None:
        self._file = file
        self._page = file.read(number)
        self._header = _FILE_HEADER_BYTES if number == 1 else 0  # where the page's own header starts

        # The header has the page type in byte 0, and the cell count in bytes 3 and 4.
        self._kind, count = struct.unpack_from(">BxxH", self._page, self._header)
        if self._kind not in {_INDEX_INTERIOR, _TABLE_INTERIOR, _INDEX_LEAF, _TABLE_LEAF}:
            message = f"page {number} is not part of a tree"
            raise ValueError(message)

        # Cell offsets follow the header, which on interior pages also includes the rightmost child's number.
        self._is_leaf = self._kind in {_INDEX_LEAF, _TABLE_LEAF}
        self._cells = struct.unpack_from(f">{count}H", self._page, self._header + (8 if self._is_leaf else 12))

    def list_children(self) -> list[int]:
        if self._is_leaf:
            return []
        return [struct.unpack_from(">I", self._page, start)[0] for start in (*self._cells, self._header + 8)]

    def read_records(self) -> Iterator[Record | None]:
        # Interior cells have records only in indexes, where they follow the 4-byte child page number.
        for start in self._cells if self._kind != _TABLE_INTERIOR else ():
            try:
                yield self._read_cell(start if self._is_leaf else start + 4)
            except _UNREADABLE:
                yield None

    def _read_cell(self, start: int) -> Record:
        """Return the record whose payload size is at offset `start`, following its overflow pages."""
        size, start = _read_varint(self._page, start)
        rowid = None
        usable = len(self._page)
        # The file format fixes how much of a payload stays on its page. The rest is in a chain of overflow pages.
        max_local = (usable - 12) * 64 // 255 - 23
        if self._kind == _TABLE_LEAF:
            rowid, start = _read_varint(self._page, start)
            max_local = usable - 35
        if size <= max_local:
            return Record(rowid, _parse_values(self._page[start : start + size]))

        min_local = (usable - 12) * 32 // 255 - 23
        local_bytes = min_local + (size - min_local) % (usable - 4)
        if local_bytes > max_local:
            local_bytes = min_local
        payload = bytearray(self._page[start : start + local_bytes])
        (next_page,) = struct.unpack_from(">I", self._page, start + local_bytes)

        # A damaged chain may contain a cycle.
        visited: set[int] = set()
        while len(payload) < size and next_page not in visited:
            visited.add(next_page)
            overflow = self._file.read(next_page)
            next_page = int.from_bytes(overflow[:4])
            payload += overflow[4:]
        return Record(rowid, _parse_values(bytes(payload[:size])))


def _parse_values(payload: bytes) -> tuple[Any, ...]:
    """Decode the columns of a record in SQLite's format. Raises ValueError if they do not fill the payload exactly."""
    header_end, position = _read_varint(payload, 0)
    values: list[Any] = []
    start = header_end
    while position < header_end:
        serial_type, position = _read_varint(payload, position)
        if serial_type in _CONSTANTS:
            values.append(_CONSTANTS[serial_type])
            continue

        length = (
            _INTEGER_BYTES.get(serial_type, 8)
            if serial_type < _FIRST_BLOB_TYPE
            else (serial_type - _FIRST_BLOB_TYPE) // 2
        )
        raw = payload[start : start + length]
        start += length
        if serial_type < _FIRST_BLOB_TYPE:  # our tables have no floats
            values.append(int.from_bytes(raw, signed=True))
        else:
            values.append(raw.decode() if serial_type % 2 else raw)

    if start != len(payload):
        message = "the record's length does not match its values"
        raise ValueError(message)
    return tuple(values)


def _read_varint(data: bytes, start: int) -> tuple[int, int]:
    """Return a varint and the offset after it. Raises ValueError for a nine-byte varint, which we never need."""
    number = 0
    for position in range(start, start + 8):
        number = number << 7 | data[position] & 0x7F
        if data[position] < _MORE_BYTES:
            return number, position + 1
    message = "a variable-length integer is too long"
    raise ValueError(message)


def _compute_checksum(data: bytes, previous_checksum: bytes, order: str) -> bytes:
    """Continue the WAL's checksum over `data`. `order` is the byte order of its words, "<" or ">"."""
    first, second = struct.unpack(">II", previous_checksum)
    for even, odd in struct.iter_unpack(f"{order}II", data):
        first = (first + even + second) & 0xFFFF_FFFF
        second = (second + odd + first) & 0xFFFF_FFFF
    return struct.pack(">II", first, second)


def _read_at(file: BinaryIO, start: int, size: int) -> bytes:
    """Read up to `size` bytes at `start`, or return empty bytes on a read error."""
    try:
        file.seek(start)
        return file.read(size)
    except OSError:
        return b""

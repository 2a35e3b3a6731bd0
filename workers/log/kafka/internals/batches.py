"""Unpack fetched record batches, including those that aiokafka cannot handle.

1. Brokers accept a header name that is not UTF-8, but aiokafka rejects the whole batch, so no consumer could get past
   it. Here the name is replaced by `UNREADABLE_HEADER`, and the reader decides how to handle the record.
2. Compressed batches may unpack to a thousand times their size. So a fetch ends after `READ_BYTES` of values, and the
   consumer fetches the rest again.
3. Compaction may empty the batch of a transaction marker, and aiokafka fails on that. Here such a batch is skipped.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Any

from aiokafka.errors import CorruptRecordException
from aiokafka.record.default_records import _DefaultRecordBatchPy
from aiokafka.record.memory_records import MemoryRecords

from mnemolog.domain.values.records import READ_BYTES, UNREADABLE_HEADER

_LENGTH = slice(8, 12)
"""The position of the length field in a batch's header."""
_RECORD_COUNT = slice(57, 61)


class TolerantRecords:
    """A replacement for aiokafka's `MemoryRecords` that contains the batches from one fetch."""

    def __init__(self, fetched: bytes) -> None:
        self._batches = MemoryRecords(fetched)
        self._unread = memoryview(fetched)
        self._unpacked_bytes = 0
        self.size_in_bytes = self._batches.size_in_bytes

    def has_next(self) -> bool:
        """Return whether there is another batch to unpack."""
        return self._unpacked_bytes < READ_BYTES and bool(self._batches.has_next())

    def next_batch(self) -> Any:
        """Return the next batch."""
        batch = self._batches.next_batch()
        size = _LENGTH.stop + int.from_bytes(self._unread[_LENGTH])
        packed = self._unread[:size]
        self._unread = self._unread[size:]
        is_marker = batch.is_control_batch and int.from_bytes(packed[_RECORD_COUNT]) > 0
        return batch if is_marker else _TolerantBatch(batch, packed, self._count_bytes)

    def _count_bytes(self, size: int) -> None:
        self._unpacked_bytes += size


class _TolerantBatch:
    """A batch that falls back to the pure Python decoder if aiokafka's compiled decoder fails."""

    is_control_batch = False  # treat an emptied marker as an empty batch (rule 3)

    def __init__(self, batch: Any, packed: memoryview, count_bytes: Callable[[int], None]) -> None:
        self._batch = batch
        self._packed = packed
        self._count_bytes = count_bytes

    def __getattr__(self, name: str) -> Any:
        return getattr(self._batch, name)

    def __iter__(self) -> Iterator[Any]:
        try:
            records = list(self._batch)
        except (UnicodeDecodeError, CorruptRecordException):
            batch = iter(_DefaultRecordBatchPy(self._packed))  # This decompresses it.
            batch._buffer = _TolerantBytes(batch._buffer)  # noqa: SLF001 -- there is no option to control decoding
            records = list(batch)
        self._count_bytes(sum([len(record.value or b"") for record in records]))
        return iter(records)


class _TolerantBytes(bytearray):
    """Batch bytes that tolerate invalid UTF-8. aiokafka only decodes header names from them."""

    def __getitem__(self, index: Any) -> Any:
        part = super().__getitem__(index)
        return _TolerantBytes(part) if isinstance(index, slice) else part

    def decode(self, encoding: str = "utf-8", errors: str = "strict") -> str:
        try:
            return super().decode(encoding, errors)
        except UnicodeDecodeError:
            return UNREADABLE_HEADER

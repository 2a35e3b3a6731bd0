"""Unpack fetched batches in which a header's name is not UTF-8.

Brokers accept such a record, but aiokafka refuses its whole batch, so no consumer could get past it. Here the name is
replaced by `UNREADABLE_HEADER`, and the reader decides what becomes of the record.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from aiokafka.errors import CorruptRecordException
from aiokafka.record.default_records import _DefaultRecordBatchPy
from aiokafka.record.memory_records import MemoryRecords

from mnemolog.domain.values.records import UNREADABLE_HEADER

_LENGTH = slice(8, 12)
"""Where a batch says how many of its bytes follow."""


class TolerantRecords:
    """The batches of one fetch, in place of aiokafka's `MemoryRecords`."""

    def __init__(self, fetched: bytes) -> None:
        """Nothing is unpacked yet."""
        self._batches = MemoryRecords(fetched)
        self._unread = memoryview(fetched)
        self.has_next = self._batches.has_next
        self.size_in_bytes = self._batches.size_in_bytes

    def next_batch(self) -> Any:
        """Return the next batch."""
        batch = self._batches.next_batch()
        size = _LENGTH.stop + int.from_bytes(self._unread[_LENGTH])
        packed, self._unread = self._unread[:size], self._unread[size:]
        return batch if batch.is_control_batch else _TolerantBatch(batch, packed)


class _TolerantBatch:
    """A batch that is unpacked by the client's compiled code, and once more in Python if that fails."""

    def __init__(self, batch: Any, packed: memoryview) -> None:
        self._batch = batch
        self._packed = packed

    def __getattr__(self, name: str) -> Any:
        return getattr(self._batch, name)

    def __iter__(self) -> Iterator[Any]:
        try:
            yield from self._batch
        except (UnicodeDecodeError, CorruptRecordException):
            batch = iter(_DefaultRecordBatchPy(self._packed))  # This decompresses it.
            batch._buffer = _TolerantBytes(batch._buffer)  # noqa: SLF001 -- it has no setting for decoding
            yield from batch  # The consumer passes over the offsets that it has returned already.


class _TolerantBytes(bytearray):
    """The bytes of a batch. The client decodes only the names of headers from them."""

    def __getitem__(self, index: Any) -> Any:
        part = super().__getitem__(index)
        return _TolerantBytes(part) if isinstance(index, slice) else part

    def decode(self, encoding: str = "utf-8", errors: str = "strict") -> str:
        try:
            return super().decode(encoding, errors)
        except UnicodeDecodeError:
            return UNREADABLE_HEADER

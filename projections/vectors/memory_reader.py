"""Read the indexer's input: facts from the log, and the owners of memories from the views."""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from typing import NamedTuple, Protocol, runtime_checkable

from mnemolog.domain.ports.storage import (
    Log,
    Scope,
    Store,
    embedded_part,
)
from mnemolog.domain.values.records import FactRecord
from mnemolog.projections.vectors.memory_changes import ChangedText, ScopedText
from mnemolog.projections.views import keys as names

_PREFETCH_SECONDS = 1.0
"""How long prefetched records stay valid. After that, an erasure may have changed the log."""


class Page(NamedTuple):
    """A page of records from `start` (inclusive) to `end` (exclusive). `read_at` is a monotonic timestamp."""

    records: Sequence[FactRecord]
    start: int
    end: int
    read_at: float


@runtime_checkable
class _Skimmable(Protocol):
    """A log that can skip facts about sessions without decoding them."""

    async def skim_facts(self, partition: int, start: int, limit: int) -> Sequence[FactRecord]: ...


class MemoryReader:
    """Reads one partition. Callers track their own offsets; the only state here is one prefetched page."""

    def __init__(self, log: Log, store: Store, partition: int, pass_markers: Callable[[int, int], int]) -> None:
        self._log = log
        self._read_facts = log.skim_facts if isinstance(log, _Skimmable) else log.facts
        self._store = store
        self._partition = partition
        self._pass_markers = pass_markers
        self._prefetched: Page | None = None

    async def read_projected_offset(self) -> int:
        """Return the offset of the first fact that the views do not include yet."""
        projected = await self._store.read_checkpoint(self._partition)
        return projected.offset if projected else 0

    async def read_records(self, start: int, limit: int) -> Sequence[FactRecord]:
        """Read up to `limit` records, starting at an offset. Facts about sessions may be skipped."""
        return await self._read_facts(self._partition, start, limit)

    async def read_page(self, start: int, limit: int) -> Page:
        """Read up to `limit` records. The page ends after any transaction markers that follow the last record."""
        records = await self.read_records(start, limit)
        end = self._pass_markers(self._partition, records[-1].offset + 1) if records else start
        return Page(records, start, end, time.monotonic())

    async def prefetch(self, start: int, limit: int) -> bool:
        """Read a page for a later `take_page`, and return whether the page contains any records."""
        self._prefetched = self._get_prefetched(start) or await self.read_page(start, limit)
        return bool(self._prefetched.records)

    async def take_page(self, start: int, limit: int, end: int) -> Page:
        """Return the prefetched page if it covers the range from `start` to `end`. Otherwise read a new page."""
        page = self._get_prefetched(start)
        self.drop_prefetched()
        return page if page and page.end >= end else await self.read_page(start, limit)

    def drop_prefetched(self) -> None:
        """Discard the prefetched page."""
        self._prefetched = None

    async def cut_page(self, page: Page, end: int) -> tuple[Sequence[FactRecord], bool]:
        """Return the records in a page that precede `end`. The flag is True if the range is known to be empty."""
        if records := [record for record in page.records if record.offset < end]:
            return records, False
        return [], bool(page.records) or await self._has_only_markers(page.start, end)

    async def attach_scopes(self, texts: dict[str, ChangedText]) -> list[ScopedText]:
        """Return the texts with their scopes, skipping memories that are gone or have newer text."""
        keys = [names.memory(tenant, identifier) for identifier, (tenant, _, _) in texts.items()]
        rows = await self._store.rows(self._partition, keys)
        scoped = []
        for (identifier, (tenant, version, text)), row in zip(texts.items(), rows, strict=True):
            if row is None or "agent" not in row or row.get("text_version", version) > version:
                continue
            scope = Scope(tenant, row["agent"], row["invoker"])
            scoped.append(ScopedText(identifier, version, scope, embedded_part(text)))
        return scoped

    def _get_prefetched(self, start: int) -> Page | None:
        page = self._prefetched
        is_fresh = page and page.records and time.monotonic() - page.read_at < _PREFETCH_SECONDS
        return page if page and is_fresh and page.start == start else None

    async def _has_only_markers(self, start: int, end: int) -> bool:
        """Return whether only transaction markers follow `start`. The index must skip them to catch up."""
        return await self._log.end(self._partition) >= end and not await self.read_records(start, 1)

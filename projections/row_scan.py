"""Scan several indexes in merged order without decoding their rows, skipping those that a prefilter rejects.

1. Each index is read in steps. The last entry of a step is always returned, so that the caller can continue after it.
   If the prefilter rejected that entry, its row is None. Its size includes all the rows that were rejected in the step,
   so that the caller knows how many bytes were read.
2. The steps of all indexes share one limit in bytes, but each step returns at least one row.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from functools import partial
from typing import NamedTuple

from mnemolog.domain.ports.storage import Store, StoredEntry
from mnemolog.domain.values.conditions import Condition
from mnemolog.projections.merging import MergedScan, Place, Source
from mnemolog.projections.prefilter import Prefilter
from mnemolog.projections.scans import evaluate_in_turn

_STEP_BYTES = 256 << 10
_ALL_STEPS_BYTES = 4 << 20
"""The maximum number of bytes that one step of the scan reads, across all indexes.

It is divided by the number of comparisons in the condition, since each comparison adds work per byte.
"""
_BATCH_BYTES = 1 << 20
_PREFILTER_SPEEDUP = 16
"""A conservative estimate of how much faster a prefilter is than evaluating the condition on the same bytes."""

ScannedRow = tuple[int, str, bytes | None, int]
"""A tuple of an entry's score, its key, its undecoded row, and the number of bytes read to reach it."""


class ScanRange(NamedTuple):
    """A range of index entries. It starts after `after`, and ends at the first score that is outside `scores`."""

    sources: Sequence[Source]
    after: Place | None
    scores: range
    newest_first: bool


class RowScan:
    """Reads a range of index entries in batches. `expected` estimates how many rows the caller needs.

    If there is a `where`, the caller must hold the tenant's scan lock while reading (see `scans.take_turn`).
    """

    def __init__(
        self,
        store: Store,
        scanned: ScanRange,
        expected: int,
        where: Condition | None = None,
        prefilter: Prefilter | None = None,
    ) -> None:
        self._store = store
        self._range = scanned
        self._where = where
        self._prefilter = prefilter
        comparisons = max(where.size, 1) if where else 1
        self._step_bytes = min(_ALL_STEPS_BYTES // len(scanned.sources), _STEP_BYTES) // comparisons
        self._rows_read = self._rows_kept = 1
        self._merged = MergedScan(
            self._read_step, scanned.sources, scanned.after, newest_first=scanned.newest_first, expected=expected
        )

    async def read(self, count: int) -> list[ScannedRow]:
        """Return up to `count` entries, or fewer if they are large. An empty list means that the scan is finished."""
        entries: list[ScannedRow] = []
        size = 0
        while len(entries) < count and size < _BATCH_BYTES and (more := await self._merged.read(count - len(entries))):
            entries += more
            if (added := sum([entry[3] for entry in more])) > self._step_bytes // 2:
                await asyncio.sleep(0)  # Let other tasks run, because reading from a data folder never yields.
            size += added
        return entries

    async def _read_step(self, source: Source, after: Place | None, count: int) -> tuple[list[ScannedRow], bool]:
        _, _, scores, newest_first = self._range
        # Read extra rows to make up for those that the prefilter is likely to reject.
        limit = count * self._rows_read // self._rows_kept
        rows, is_last = await self._store.scan(
            source.partition, source.name, after=after, limit=limit, size=self._step_bytes, newest_first=newest_first
        )
        if rows and rows[-1][0] not in scores:
            rows, is_last = [row for row in rows if row[0] in scores], True
        if self._prefilter is None or not rows:
            return [(score, key, stored, len(stored)) for score, key, stored in rows], is_last

        size = sum([len(stored) for _, _, stored in rows])
        work = partial(_apply_prefilter, self._prefilter, rows, size)
        entries = await evaluate_in_turn(self._where, size // _PREFILTER_SPEEDUP, work)
        self._rows_read += len(rows)
        self._rows_kept += len(entries)
        return entries, is_last


def _apply_prefilter(prefilter: Prefilter, rows: Sequence[StoredEntry], size: int) -> list[ScannedRow]:
    """Remove the rows that the prefilter rejects from a batch, whose total size is `size` bytes.

    The last entry is always kept, though without its row if it is rejected. The bytes of the dropped rows are added to
    that entry's size, so that the sizes still add up to `size`.
    """
    *earlier, (last_score, last_key, last) = rows
    kept: list[ScannedRow] = [(score, key, stored, len(stored)) for score, key, stored in earlier if prefilter(stored)]
    return [*kept, (last_score, last_key, last if prefilter(last) else None, size - sum(entry[3] for entry in kept))]

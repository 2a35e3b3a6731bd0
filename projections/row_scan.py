"""Scan several indexes as one, without decoding their rows, and leave out those that a prefilter rejects.

1. The caller must be able to count all the work, and to continue after it. So the last entry of each step is always
   returned, without its row if that was rejected, and its size includes all the rows that the step has left out.
2. The steps of all indexes together are limited in bytes, except that each returns at least one row.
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
"""The limit of rule 2. Like the limit on a request's work, it is divided by the number of comparisons."""
_BATCH_BYTES = 1 << 20
_PREFILTER_SPEEDUP = 16
"""A prefilter is at least this many times as fast as a condition that has to walk through the same bytes."""

ScannedRow = tuple[int, str, bytes | None, int]
"""Score, key, stored row, and the bytes that were read for it (rule 1)."""


class ScanRange(NamedTuple):
    """The entries that follow `after`, up to the first whose score is not in `scores`."""

    sources: Sequence[Source]
    after: Place | None
    scores: range
    newest_first: bool


class RowScan:
    """Reads a range in batches. `expected` estimates how many rows the caller needs.

    With `where`, the caller must have its tenant's turn (`scans.py`) while it reads.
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
        """Return up to `count` entries, or fewer if they are large. The list is empty only at the end."""
        entries: list[ScannedRow] = []
        size = 0
        while len(entries) < count and size < _BATCH_BYTES and (more := await self._merged.read(count - len(entries))):
            entries += more
            if (added := sum([entry[3] for entry in more])) > self._step_bytes // 2:
                await asyncio.sleep(0)  # A data folder's reads never yield by themselves.
            size += added
        return entries

    async def _read_step(self, source: Source, after: Place | None, count: int) -> tuple[list[ScannedRow], bool]:
        _, _, scores, newest_first = self._range
        limit = count * self._rows_read // self._rows_kept  # Allow for the rows that the prefilter will reject.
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
    """Return the entries of a step that has `size` bytes, according to rule 1."""
    *earlier, (last_score, last_key, last) = rows
    kept: list[ScannedRow] = [(score, key, stored, len(stored)) for score, key, stored in earlier if prefilter(stored)]
    return [*kept, (last_score, last_key, last if prefilter(last) else None, size - sum(entry[3] for entry in kept))]

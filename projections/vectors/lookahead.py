"""Apply urgent changes to the vector index before the indexer's batches reach them.

Suppose that one user imports a thousand long texts, and then another user adds one memory and deletes another. In log
order, both changes would wait for the whole import. The lookahead reads past the current batch, applies all removals,
and indexes a few short texts per owner.

The lookahead never advances the checkpoint, so its work is repeated after a crash. Each point is cached and written
again with its regular batch, because the index may have been restored from a backup in the meantime.
"""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Iterable, Sequence

from mnemolog.domain.ports.storage import (
    Point,
    Scope,
)
from mnemolog.projections.vectors.index_writer import IndexWriter
from mnemolog.projections.vectors.memory_changes import ChangedText, ScopedText, changes
from mnemolog.projections.vectors.memory_reader import MemoryReader
from mnemolog.projections.vectors.point_maker import PointMaker

_PAGE_FACTS = 1_000
_PRIORITY_CHARACTERS = 1_000
"""Longer texts wait for their regular batch."""
_PRIORITY_TEXTS = 8
"""The number of texts per owner that are indexed early from each page."""
_MAX_CACHED_POINTS = 10_000
"""The cache limit, which corresponds to about 30 MB."""
_RUN_SECONDS = 0.2
"""The time limit of one run, so that the regular batches also make progress."""
_PAUSE_SECONDS = 0.2
"""The interval between runs while a batch is being embedded."""


class Lookahead:
    """Reads ahead of the indexer's current batch, and caches the points that it indexes early."""

    def __init__(self, reader: MemoryReader, maker: PointMaker, writer: IndexWriter) -> None:
        self._reader = reader
        self._maker = maker
        self._writer = writer
        self._offset = 0
        self._removals_offset = 0
        """How far `apply_removals` has read. It is separate from `_offset`, because the texts still need embedding."""
        self._next_run = 0.0
        self._points: dict[str, Point] = {}
        """The points that were indexed early, by memory id."""
        self._removed_ids: set[str] = set()
        """The ids that were removed since the current batch began."""

    def reset(self, offset: int) -> None:
        """Start again from the index's checkpoint."""
        self._offset = self._removals_offset = offset
        self._points.clear()

    async def embed_batch(self, texts: Sequence[ScopedText], batch_end: int, started_at: float) -> list[Point] | None:
        """Embed a regular batch, pausing between steps to handle urgent changes after `batch_end`.

        Cached points are reused, and points that become outdated in the meantime are dropped. Returns None if the
        embedding budget runs out.
        """
        self._offset = max(self._offset, batch_end)
        self._next_run = started_at + _PAUSE_SECONDS
        self._removed_ids.clear()

        missing = [text for text in texts if not self._is_cached(text)]
        # Note that the `_run_if_due` callback may modify `_removed_ids` and `_points` during this call.
        embedded = await self._maker.embed(missing, self._removed_ids, self._run_if_due)
        if embedded is None:
            return None

        current = [point for point in embedded if not self._is_outdated(point)]
        # A cached point may belong to a memory that was removed since. The batch that contains the removal deletes
        # the point again, and until then searches skip it because the memory has no row.
        return current + [self._points[text.id] for text in texts if self._is_cached(text)]

    def evict(self, texts: Sequence[ScopedText], removed_ids: set[str]) -> None:
        """Drop the cached points that a committed batch has written or removed."""
        written_ids = {text.id for text in texts if self._is_cached(text)}
        for identifier in written_ids | removed_ids:
            self._points.pop(identifier, None)

    async def run(self, end: int) -> None:
        """Handle the urgent changes up to `end`: apply removals, and index a few short texts per owner."""
        deadline = time.monotonic() + _RUN_SECONDS
        while self._offset < end and len(self._points) < _MAX_CACHED_POINTS and time.monotonic() < deadline:
            page = await self._reader.read_page(self._offset, _PAGE_FACTS)
            records, is_at_end = await self._reader.cut_page(page, end)
            if is_at_end:
                # Avoid reading this empty range again, since Kafka's long poll would delay the next batch.
                self._offset = end
            if not records:
                return

            texts, removed_ids = changes(records)
            if removed_ids:  # Removals come first, because embedding may have to wait for an endpoint.
                await self._writer.remove(records, removed_ids)
                self._removed_ids.update(removed_ids)

            points = await self._maker.embed(await self._choose_priority_texts(texts), self._removed_ids)
            if points is None:
                return
            if points:
                await self._writer.add(points)
                self._points |= {point.id: point for point in points}

            self._offset = min(page.end, end)

    async def apply_removals(self, start: int, end: int) -> None:
        """Apply only the removals in a range, so that erasures never wait for the model or for disk space."""
        offset = max(start, self._removals_offset)
        while offset < end and (records := await self._reader.read_records(offset, _PAGE_FACTS)):
            _, removed_ids = changes(records)
            if removed_ids:
                await self._writer.remove_existing(removed_ids)
            offset = records[-1].offset + 1
            self._removals_offset = min(offset, end)

    async def _run_if_due(self) -> None:
        if time.monotonic() >= self._next_run:
            await self.run(await self._reader.read_projected_offset())
            self._next_run = time.monotonic() + _PAUSE_SECONDS

    def _is_outdated(self, point: Point) -> bool:
        """Return whether a memory was removed, or its text changed, while its point was being embedded."""
        newer = self._points.get(point.id)
        return point.id in self._removed_ids or (newer is not None and newer.version > point.version)

    async def _choose_priority_texts(self, texts: dict[str, ChangedText]) -> list[ScopedText]:
        """Return the first few short texts of each owner that are not embedded yet."""
        short = {key: changed for key, changed in texts.items() if len(changed.text) <= _PRIORITY_CHARACTERS}
        if not short:
            return []
        return _take_few_per_owner(
            text for text in await self._reader.attach_scopes(short) if not self._is_cached(text)
        )

    def _is_cached(self, text: ScopedText) -> bool:
        point = self._points.get(text.id)
        return point is not None and point.version == text.version


def _take_few_per_owner(texts: Iterable[ScopedText]) -> list[ScopedText]:
    counts = Counter[Scope]()
    selected = []
    for text in texts:
        counts[text.scope] += 1
        if counts[text.scope] <= _PRIORITY_TEXTS:
            selected.append(text)
    return selected

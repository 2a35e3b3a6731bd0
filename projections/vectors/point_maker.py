"""Embed memories in small steps, so that the work can be interrupted or stopped."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from concurrent.futures import Executor

from mnemolog.domain.ports.storage import (
    EMBEDDED,
    Embedder,
    Point,
)
from mnemolog.domain.values.packing import take_within
from mnemolog.projections.embedding.encoding import Encoding, Steps, advance, encode_in_steps, report_unembedded
from mnemolog.projections.vectors.memory_changes import ScopedText

_SUB_BATCH_CHARACTERS = EMBEDDED
"""The maximum number of characters that are embedded in one call."""

Between = Callable[[], Awaitable[None]]
"""A callback that runs between two embedding steps."""


class PointMaker:
    """Turns texts into points. `threads` and `allowance` are the two fields of an `EmbeddingBudget`."""

    def __init__(self, embedder: Embedder, threads: Executor | None, allowance: Callable[[], int]) -> None:
        self._embedder = embedder
        self._threads = threads
        self._allowance = allowance
        self.failed = 0

    async def embed(
        self, texts: Sequence[ScopedText], removed_ids: set[str], between: Between | None = None
    ) -> list[Point] | None:
        """Return the points for these texts, or None if the embedding budget runs out.

        Texts are sorted by length, because the model pads the texts of one call to the same length. `between` may add
        to `removed_ids`, which cancels the work on memories that no longer exist.
        """
        remaining_texts = sorted(texts, key=lambda text: -len(text.text))
        points: list[Point] = []
        while remaining_texts:
            allowance = self._allowance()
            if allowance < 1:
                return None

            sub_batch = take_within(remaining_texts[:allowance], _SUB_BATCH_CHARACTERS, lambda text: len(text.text))
            remaining_texts = remaining_texts[len(sub_batch) :]
            new_points = await self._embed_sub_batch(sub_batch, removed_ids, between)
            if new_points is None:
                return None
            points += new_points
            if remaining_texts and between is not None:
                await between()
        return points

    async def _embed_sub_batch(
        self, sub_batch: Sequence[ScopedText], removed_ids: set[str], between: Between | None
    ) -> list[Point] | None:
        """Embed part of a batch. If that fails, retry its texts one by one.

        Stops if all the memories are removed meanwhile, and returns None if the embedding budget runs out. A text that
        fails on its own is logged and skipped.
        """
        steps = encode_in_steps(self._embedder, [text.text for text in sub_batch])
        while (encodings := await self._run_step(steps)) is None:
            if self._allowance() < 1:
                return None
            if between is not None:
                await between()
            if removed_ids.issuperset(text.id for text in sub_batch):
                return []

        if isinstance(encodings, Exception):
            if len(sub_batch) > 1:
                return await self._embed_singly(sub_batch, removed_ids, between)
            self.failed += 1
            report_unembedded("memory", sub_batch[0].id, encodings)
            return []

        return [
            Point(text.id, text.version, text.scope, vector)
            for text, (vector, *_) in zip(sub_batch, encodings, strict=True)
        ]

    async def _embed_singly(
        self, sub_batch: Sequence[ScopedText], removed_ids: set[str], between: Between | None
    ) -> list[Point] | None:
        points: list[Point] = []
        for text in sub_batch:
            text_points = await self._embed_sub_batch([text], removed_ids, between)
            if text_points is None:
                return None
            points += text_points
        return points

    async def _run_step(self, steps: Steps) -> Sequence[Encoding] | Exception | None:
        if self._threads is None:
            return advance(steps)
        return await asyncio.get_running_loop().run_in_executor(self._threads, advance, steps)

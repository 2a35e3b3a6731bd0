"""Helpers shared by all embedders: batching by length, a fair lock and vector normalisation."""

from __future__ import annotations

import os
import threading
from typing import TYPE_CHECKING, TypeVar

import numpy as np

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from numpy.typing import NDArray

    Matrix = NDArray[np.float32]

Item = TypeVar("Item")

BATCH_TEXTS = 16
"""The per-core batch size for short texts. Larger batches are no cheaper per text."""
TURN_TOKENS = 2_048
"""The maximum tokens per batch, chosen so that a batch runs in under a second."""
_MOST_PADDING_TOKENS = 24
LONGEST_WINDOW = 1_024
"""The maximum window in tokens. Attention needs quadratic memory: about 200 MiB at this size, and 13 GiB at 8,192."""


class FairLock:
    """A fair lock, which a thread cannot release and immediately reacquire while another thread is waiting."""

    def __init__(self) -> None:
        self._gate = threading.Lock()
        self._model = threading.Lock()

    def __enter__(self) -> None:
        with self._gate:
            self._model.acquire()

    def __exit__(self, *_: object) -> None:
        self._model.release()


def pack_batches(
    items: Sequence[Item], tokens: Sequence[int], most_items: int, most_tokens: int = TURN_TOKENS
) -> Iterator[list[Item]]:
    """Yield the items in batches of at most `most_items` items and about `most_tokens` tokens.

    Items must be sorted by length, because a batch is padded to its last item. A batch also ends when padding would
    cost more than another model run.
    """
    batch: list[Item] = []
    own_tokens = 0
    for item, length in zip(items, tokens, strict=True):
        padded = (len(batch) + 1) * length
        padding = padded - own_tokens - length
        if batch and (len(batch) == most_items or padded > most_tokens or padding > _MOST_PADDING_TOKENS):
            yield batch
            batch = []
            own_tokens = 0
        batch.append(item)
        own_tokens += length
    if batch:
        yield batch


def normalise_vector(row: Matrix) -> Matrix:
    """Scale a vector to length 1. A zero vector becomes the unit vector on the first axis."""
    length = np.linalg.norm(row)
    if length == 0:
        axis = np.zeros_like(row)
        axis[0] = 1.0
        return axis
    return (row / length).astype(np.float32)


def cores() -> int:
    """Return the number of cores that this process may use."""
    return len(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else os.cpu_count() or 1

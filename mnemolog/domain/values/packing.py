"""Split items into batches of a limited size, preserving their order."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from typing import TypeVar

T = TypeVar("T")


def pack(items: Iterable[T], size: int, measure: Callable[[T], int]) -> Iterator[list[T]]:
    """Yield batches whose total `measure` is at most `size`, in order. An oversized item is a batch of its own."""
    piece: list[T] = []
    used = 0
    for item in items:
        length = measure(item)
        if piece and used + length > size:
            yield piece
            piece = []
            used = 0
        piece.append(item)
        used += length
    if piece:
        yield piece


def take_within(items: Iterable[T], size: int, measure: Callable[[T], int]) -> list[T]:
    """Return the first batch of `pack`: the leading items that fit into `size`, but at least one if there are any."""
    return next(pack(items, size, measure), [])

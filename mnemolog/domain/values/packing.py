"""Split items into batches of a limited size, preserving their order."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from typing import TypeVar

T = TypeVar("T")


def pack(items: Iterable[T], size: int, measure: Callable[[T], int]) -> Iterator[list[T]]:
    """Yield batches in order, each with a total `measure` of at most `size`. An oversized item gets its own batch."""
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
    """Return the first batch from `pack`, or an empty list if there are no items."""
    return next(pack(items, size, measure), [])

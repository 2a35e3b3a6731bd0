"""Divide items into lists of a limited size, without changing their order."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from typing import TypeVar

T = TypeVar("T")


def pack(items: Iterable[T], size: int, measure: Callable[[T], int]) -> Iterator[list[T]]:
    """Yield the items in order, in lists of at most this size; a larger item by itself."""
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
    """Return the first items that fit into this size, but at least one if there are any."""
    return next(pack(items, size, measure), [])

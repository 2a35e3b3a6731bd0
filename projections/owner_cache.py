"""Keep in memory what searches need of the owners who are being searched.

1. Every few seconds each entry is checked, so that nothing of erased texts stays longer (guarantee 7).
2. The total size is limited; the owner who was searched longest ago goes first. The last one stays, whatever its size.
"""

from __future__ import annotations

import asyncio
from collections import OrderedDict
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from typing import Generic, Protocol, TypeVar

from mnemolog.domain.ports.storage import Scope
from mnemolog.domain.values.errors import MnemologError

_CHECK_SECONDS = 5.0
_IDLE_CHECKS = 60
"""Checks after which an owner is dropped if there was no search since."""
_ENTRY_BYTES = 4_096
"""What the objects of an entry take, even without texts."""


class CacheEntry(Protocol):
    """What is kept of one owner."""

    @property
    def size(self) -> int:
        """The number of bytes in memory, about."""

    @property
    def busy(self) -> bool:
        """Whether work goes on between searches."""

    async def is_valid(self) -> bool:
        """Return False if this may hold something that was erased."""

    def close(self) -> None:
        """Stop all work."""


_T = TypeVar("_T", bound=CacheEntry)


@dataclass(slots=True)
class _Entry(Generic[_T]):
    owner: _T
    size: int = 0
    idle: int = 0


class OwnerCache(Generic[_T]):
    """Belongs to one event loop. Using an owner takes the same time however many others there are."""

    def __init__(self, most_bytes: int) -> None:
        self._entries: OrderedDict[Scope, _Entry[_T]] = OrderedDict()
        self._most_bytes = most_bytes
        self._size = 0
        self._checking: asyncio.Task[None] | None = None

    @contextmanager
    def use(self, scope: Scope, create: Callable[[], _T]) -> Iterator[_T]:
        """Provide what is kept of an owner. Afterwards, make room for what it has grown by."""
        entry = self._entries.get(scope) or self._entries.setdefault(scope, _Entry(create()))
        self._entries.move_to_end(scope)
        entry.idle = 0
        if self._checking is None or self._checking.done():
            self._checking = asyncio.create_task(self._check_all(), name="mnemolog-owner-cache")
        try:
            yield entry.owner
        finally:
            if self._entries.get(scope) is entry:
                self._measure(entry)
            else:
                entry.owner.close()

    def _measure(self, entry: _Entry[_T]) -> None:
        size = entry.owner.size + _ENTRY_BYTES
        self._size, entry.size = self._size + size - entry.size, size
        while self._size > self._most_bytes and len(self._entries) > 1:
            self._drop(next(iter(self._entries)))

    def _drop(self, scope: Scope) -> None:
        entry = self._entries.pop(scope)
        self._size -= entry.size
        entry.owner.close()

    async def _check_all(self) -> None:
        while self._entries:
            await asyncio.sleep(_CHECK_SECONDS)
            for scope in list(self._entries):
                await asyncio.sleep(0)  # a store in a file never waits, and searches must go on
                if scope in self._entries:
                    await self._check(scope, self._entries[scope])

    async def _check(self, scope: Scope, entry: _Entry[_T]) -> None:
        entry.idle = 1 if entry.owner.busy else entry.idle + 1
        valid = False
        with suppress(MnemologError):
            valid = entry.idle <= _IDLE_CHECKS and await entry.owner.is_valid()
        if self._entries.get(scope) is not entry:
            return
        if valid or not entry.idle:  # a search meanwhile has read it again
            self._measure(entry)
        else:
            self._drop(scope)

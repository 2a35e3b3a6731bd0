"""An LRU cache of the search data of recently searched owners.

1. Entries are validated every few seconds, so erased data does not linger (guarantee 7). Nothing can have been erased
   if a partition's checkpoint is unchanged, so one read validates all of that partition's entries.
2. The total size is limited, and the least recently searched owner is evicted first. The last entry is kept regardless
   of its size.

Each check handles an entry according to the first row that applies:

    state at the check                          validated  afterwards
    no search for `_IDLE_CHECKS` checks         no         evicted
    not suspect, in an unchanged partition      no         kept
    valid, and no search is running             yes        kept, and no longer suspect
    valid, and a search is running              yes        kept as suspect, since that search may add older rows
    invalid, but a search began meanwhile       yes        kept as suspect, since that search refreshes the entry
    invalid or unreadable                       yes        evicted

A suspect entry is validated again at the next check, even if its partition has not changed.
"""

from __future__ import annotations

import asyncio
from collections import OrderedDict
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from typing import Generic, Protocol, TypeVar

from mnemolog.domain.ports.storage import Checkpoint, Scope, Store
from mnemolog.domain.values.errors import MnemologError

_CHECK_SECONDS = 5.0
_IDLE_CHECKS = 60
"""An owner is evicted after this many checks without a search."""
_ENTRY_BYTES = 4_096
"""The overhead of an entry's objects, without any texts."""


class CacheEntry(Protocol):
    """The cached data of one owner."""

    @property
    def size(self) -> int:
        """The approximate size in memory, in bytes."""

    async def is_valid(self) -> bool:
        """Return False if the entry may contain erased data."""


_T = TypeVar("_T", bound=CacheEntry)


@dataclass(slots=True)
class _Entry(Generic[_T]):
    owner: _T
    partition: int
    size: int = 0
    idle: int = 0
    """The number of checks since the last search began."""
    searches: int = 0
    """How many searches are using the entry now."""
    is_suspect: bool = False
    """Whether to check the entry again, because a concurrent search may have read rows that were since erased."""


class OwnerCache(Generic[_T]):
    """An LRU cache by owner, for use on one event loop. Access takes constant time."""

    def __init__(self, store: Store, most_bytes: int) -> None:
        self._store = store
        self._entries: OrderedDict[Scope, _Entry[_T]] = OrderedDict()
        self._checkpoints: dict[int, Checkpoint | None] = {}
        """Each partition's checkpoint as of the last validation."""
        self._most_bytes = most_bytes
        self.size = 0
        self._checking: asyncio.Task[None] | None = None

    @asynccontextmanager
    async def use(self, partition: int, scope: Scope, create: Callable[[], _T]) -> AsyncIterator[_T]:
        """Yield an owner's entry, creating it if missing. Afterwards, evict other entries if the cache is too large."""
        if partition not in self._checkpoints:
            self._checkpoints.setdefault(partition, await self._store.read_checkpoint(partition))

        entry = self._entries.get(scope) or self._entries.setdefault(scope, _Entry(create(), partition))
        self._entries.move_to_end(scope)
        entry.idle = 0
        entry.searches += 1

        if self._checking is None or self._checking.done():
            self._checking = asyncio.create_task(self._check_all(), name="mnemolog-owner-cache")

        try:
            yield entry.owner
        finally:
            entry.searches -= 1
            if self._entries.get(scope) is entry:
                self._measure(entry)

    def _measure(self, entry: _Entry[_T]) -> None:
        size = entry.owner.size + _ENTRY_BYTES
        self.size += size - entry.size
        entry.size = size
        while self.size > self._most_bytes and len(self._entries) > 1:
            self._drop(next(iter(self._entries)))

    def _drop(self, scope: Scope) -> None:
        self.size -= self._entries.pop(scope).size

    async def _check_all(self) -> None:
        while self._entries:
            await asyncio.sleep(_CHECK_SECONDS)
            moved_partitions = await self._find_moved_partitions()
            for scope in list(self._entries):
                await asyncio.sleep(0)  # Let searches run, since SQLite reads never yield to the event loop.
                if entry := self._entries.get(scope):
                    await self._check(scope, entry, has_moved=entry.partition in moved_partitions)

    async def _find_moved_partitions(self) -> set[int]:
        """Return the partitions with entries whose checkpoint has changed, or cannot be read."""
        moved_partitions = {entry.partition for entry in self._entries.values()}
        for partition in list(moved_partitions):
            # If a partition cannot be read, assume that it has changed and check all its entries.
            with suppress(MnemologError):
                checkpoint = await self._store.read_checkpoint(partition)
                if checkpoint == self._checkpoints[partition]:
                    moved_partitions.remove(partition)
                self._checkpoints[partition] = checkpoint
        return moved_partitions

    async def _check(self, scope: Scope, entry: _Entry[_T], *, has_moved: bool = True) -> None:
        """Evict an entry if it has been idle too long or may contain erased data. Otherwise, update its size.

        Validation is skipped unless the partition has changed or the entry is suspect. An entry that cannot be read is
        invalid.
        """
        entry.idle += 1
        is_valid = entry.idle <= _IDLE_CHECKS
        if is_valid and (has_moved or entry.is_suspect):
            entry.is_suspect = entry.searches > 0
            try:
                is_valid = await entry.owner.is_valid()
            except MnemologError:
                is_valid = False

        if self._entries.get(scope) is not entry:
            return
        if is_valid or not entry.idle:  # Keep the entry if it is valid or a search has just refreshed it.
            entry.is_suspect |= not is_valid
            self._measure(entry)
        else:
            self._drop(scope)

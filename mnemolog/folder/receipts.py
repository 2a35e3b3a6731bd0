"""Erasure receipts for a folder, used by its server and by programs."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import cached_property

from mnemolog.domain.ports.audit import Receipts
from mnemolog.domain.values.schema import Json


class LazyReceipts:
    """Creates `Receipts` on first use, because most programs never need it and its imports are slow."""

    def __init__(self, make: Callable[[], Receipts]) -> None:
        self._make = make

    @cached_property
    def _receipts(self) -> Receipts:
        return self._make()

    async def find_remains(self, tenant: str, identifier: str) -> tuple[int, Sequence[Json], Sequence[str]]:
        """Return the number of remaining rows, the traces in each location, and the unreadable locations."""
        return await self._receipts.find_remains(tenant, identifier)

    async def receipt(self, tenant: str, identifier: str, event: int | None = None) -> Json | None:
        """Return the erasure receipt for an id, or None if nothing with that id was erased."""
        return await self._receipts.receipt(tenant, identifier, event)

"""Count what `Retention.tick` would do after a sweep, for a dry run."""

from __future__ import annotations

from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from functools import partial
from typing import TypeVar

from mnemolog.domain.aggregates import strategy
from mnemolog.domain.ports.retention import DueTimer, HiddenRecord, SweptCounts, cutoff_of
from mnemolog.domain.ports.storage import Store
from mnemolog.domain.values.streams import stream
from mnemolog.domain.values.times import SECOND
from mnemolog.projections.person_records import RecordFinder, Records
from mnemolog.projections.retention_index import StoreRetentionIndex
from mnemolog.service.erasure.holds import Holds, name_holders
from mnemolog.settings.settings import Settings

_PAGE_ROWS = 1_000
_Due = TypeVar("_Due", DueTimer, HiddenRecord)


class DueTimers:
    """One count of a folder's due timers and grace periods, for one tenant or for all."""

    def __init__(self, settings: Settings, store: Store, holds: Holds, tenant: str | None) -> None:
        self._settings = settings
        self._due = StoreRetentionIndex(store)
        self._finder = RecordFinder(store)
        self._holds = holds
        self._tenant = tenant
        self._under_hold: dict[str, dict[str, Records]] = {}  # a cache, by tenant and user
        self._done = Counter[tuple[str, str]]()
        self._held = Counter[tuple[str, str]]()

    async def count(self, as_of: int) -> tuple[SweptCounts, SweptCounts]:
        """Return what would be done at `as_of` (µs), and what legal holds would keep, by tenant and kind."""
        for kind in strategy.KINDS:
            async for timer in self._scan(partial(self._due.timers, 0, kind, as_of)):
                deleted = Records(sessions={timer.id: ""}) if kind == "soft_delete" else Records()
                await self._add(timer.tenant, kind, deleted)

        cutoff = as_of - self._settings.rules().grace * SECOND
        for memory_kind, until in (("expiry", as_of), ("retirement", cutoff)):
            async for timer in self._scan(partial(self._due.timers, 0, memory_kind, until)):
                await self._add_memory(timer, memory_kind, as_of)

        async for hidden in self._scan(partial(self._due.list_hidden, 0, cutoff)):
            if hidden.kind in {"space", "session", "event"}:
                deleted = Records(spaces={hidden.id}) if hidden.kind == "space" else Records(sessions={hidden.id: ""})
                await self._add(hidden.tenant, f"erased {hidden.kind}", deleted)
        return self._done, self._held

    async def _add_memory(self, timer: DueTimer, kind: str, as_of: int) -> None:
        """Count a memory's timer, unless the policy erases the memory first, or the worker would skip it."""
        tenant = timer.tenant
        row = await self._finder.read_row(timer.id, stream(tenant, "memory", timer.id))
        if row is None:
            return

        is_held = row["invoker"] in await self._find_holds(tenant)
        is_evidence = timer.is_shared and timer.id in await self._due.find_evidence(tenant)
        policy = await self._due.policy(tenant)
        cutoff = cutoff_of(policy, "memories", as_of) if policy else None
        if cutoff is not None and row["created"] < cutoff and not (is_held or is_evidence):
            return

        if kind == "expiry":  # Retiring deletes nothing, so no hold prevents it.
            self._done[tenant, kind] += 1
        elif not (is_evidence or await self._is_kept_as_given(timer)):
            counts = self._held if is_held else self._done
            counts[tenant, kind] += 1

    async def _add(self, tenant: str, kind: str, deleted: Records) -> None:
        counts = self._held if name_holders(await self._find_holds(tenant), deleted) else self._done
        counts[tenant, kind] += 1

    async def _is_kept_as_given(self, timer: DueTimer) -> bool:
        return timer.is_shared and self._settings.keep_given and await self._due.is_given(timer.tenant, timer.id)

    async def _find_holds(self, tenant: str) -> dict[str, Records]:
        if tenant not in self._under_hold:
            self._under_hold[tenant] = await self._holds.find_records(tenant)
        return self._under_hold[tenant]

    async def _scan(self, read_page: Callable[[int, int], Awaitable[Sequence[_Due]]]) -> AsyncIterator[_Due]:
        skip = 0
        while page := await read_page(skip, _PAGE_ROWS):
            skip += len(page)
            for record in page:
                if self._tenant in {None, record.tenant}:
                    yield record

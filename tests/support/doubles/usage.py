"""The usage log in memory: for tests, and as the simplest implementation of the port."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from mnemolog.domain.ports.usage import LastUse, UsageFilter, UsageRecord, select_newest


class MemoryUsage:
    """Implements the port `Usage`."""

    def __init__(self) -> None:
        self._kept: dict[str, UsageRecord] = {}
        self._uses: dict[tuple[str, str], LastUse] = {}

    async def write(self, records: Sequence[UsageRecord]) -> None:
        """Store records, keeping only the newest for each key."""
        self._kept |= {record.key: record for record in records}

    async def records(self, usage_filter: UsageFilter, limit: int | None = None) -> Sequence[UsageRecord]:
        """Return the newest matching records, oldest first."""
        return select_newest(filter(usage_filter.fits, self._kept.values()), limit)

    async def count(self, usage_filter: UsageFilter) -> int:
        return len(await self.records(usage_filter))

    async def remove(self, *selections: UsageFilter) -> int:
        """Delete the matching records; return their number."""
        gone = {record for wanted in selections for record in await self.records(wanted)}
        for record in gone:
            del self._kept[record.key]
        return len(gone)

    async def redact(self, change: Callable[[UsageRecord], UsageRecord], *selections: UsageFilter) -> int:
        """Replace the matching records; return how many have changed."""
        matching = {record for wanted in selections for record in await self.records(wanted)}
        changed = [change(record) for record in matching if change(record) != record]
        await self.write(changed)
        return len(changed)

    async def write_uses(self, uses: Sequence[LastUse]) -> None:
        self._uses |= {(use.tenant, use.actor): use for use in uses}

    async def uses(self) -> Sequence[LastUse]:
        return list(self._uses.values())

    async def close(self) -> None:
        """Do nothing."""

"""Find user erasures in the command log, so that the senders and ids of those users' records can be hidden.

No fact keeps an erased user's name, but the command that requested the erasure does. That command is newer than the
user's records, so the log retains it for longer than any of them. All of a tenant's erasure commands are in one
partition.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Sequence

from mnemolog.domain.events.tracing import PersonErasure, PlanErasure, Trace, read_erasure, read_plan, withhold_erased
from mnemolog.domain.ports.storage import Log
from mnemolog.domain.values.ids import partition_of, slot_of

_PAGE_RECORDS = 2_000


class ErasureScan:
    """Searches the command log for erasures, starting at the oldest traced record.

    Each command is read only once. The methods raise Unavailable if the log cannot be read.
    """

    def __init__(self, log: Log, partitions: int) -> None:
        self._log = log
        self._partitions = partitions
        self._scanned: dict[int, range] = {}
        """The range of offsets that has already been scanned in each partition."""
        self._since: dict[int, int] = {}
        self._erasures: list[PersonErasure] = []
        self.plans: list[PlanErasure] = []
        """The erasure plans among the commands that have been scanned."""

    async def find(self, traces: Collection[Trace]) -> Sequence[PersonErasure]:
        """Return all erasures that might apply to these traced records. The result may include some that do not."""
        times: dict[int, list[int]] = defaultdict(list)
        for trace in traces:
            for partition in self._list_partitions(trace.sender.tenant):
                times[partition].append(trace.time)
        for partition, arrivals in times.items():
            await self._scan(partition, min(arrivals))
        return self._erasures

    async def withhold(self, traces: Collection[Trace]) -> list[Trace]:
        """Return the traces in the same order, hiding any sender or id that may identify an erased user."""
        erasures = await self.find(traces)
        return [withhold_erased(trace, erasures) for trace in traces]

    def _list_partitions(self, tenant: str | None) -> Sequence[int]:
        # A rejected record may contain an invalid tenant name, which we cannot hash.
        if tenant is None or not tenant.isprintable():
            return range(self._partitions)
        return [partition_of(slot_of(tenant), self._partitions)]

    async def _scan(self, partition: int, since: int) -> None:
        """Read any commands that haven't been scanned yet, from a time (µs) to the end of the partition."""
        first, end = await self._log.bounds(partition)
        scanned = self._scanned.get(partition, range(end, end))
        start = scanned.start
        if partition not in self._since or since < self._since[partition]:
            start = await self._find_offset(partition, first, start, since)
            self._since[partition] = since

        await self._read(partition, start, scanned.start)
        await self._read(partition, scanned.stop, end)
        self._scanned[partition] = range(start, end)

    async def _find_offset(self, partition: int, low: int, high: int, time: int) -> int:
        """Use binary search to find an offset shortly before the first command written at or after `time`.

        The result is at most one page too early.
        """
        while high - low > _PAGE_RECORDS:
            middle = (low + high) // 2
            if any(record.time < time for record in await self._log.commands(partition, middle, 1)):
                low = middle
            else:
                high = middle
        return min(low, high)

    async def _read(self, partition: int, start: int, end: int) -> None:
        while start < end and (records := await self._log.commands(partition, start, min(end - start, _PAGE_RECORDS))):
            self._erasures += filter(None, map(read_erasure, records))
            self.plans += filter(None, map(read_plan, records))
            start = records[-1].offset + 1

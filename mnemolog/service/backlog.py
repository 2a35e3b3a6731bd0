"""What still waits in the inbox when an erasure is asked for.

The inbox was acknowledged before the erasure, but all tenants share it, and any producer can hold it up. So an erasure
does not wait. Its note has the inbox's ends, and once the routers have passed them, it also takes the records that
came from before these ends. What was written in another way meanwhile stays.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import AsyncIterator, Collection, Sequence
from typing import Protocol

from mnemolog.domain.aggregates.person import Backlog, Extent
from mnemolog.domain.ports.storage import Row
from mnemolog.domain.values.records import Position
from mnemolog.projections.people import HoldOrErasure
from mnemolog.projections.person_records import RecordFinder, Records, Wanted
from mnemolog.service.context import Context
from mnemolog.service.erasure_edge import Edges

_OWNERS_AT_ONCE = 100


class Inbox(Protocol):
    """The inbox, as erasures need it. `ends` have an offset for each of its partitions. All raise Unavailable."""

    async def read_backlog(self) -> list[int]:
        """Give the routers a moment; return the ends that they have not passed, or nothing if they have."""
        ...

    async def is_forwarded(self, ends: Sequence[int]) -> bool:
        """Tell whether the routers have passed these ends."""
        ...

    async def command_ends(self) -> Sequence[int]:
        """Return, for each partition of the commands, the offset after all that were acknowledged."""
        ...

    async def select_forwarded(self, ends: Sequence[int], partition: int, offsets: Collection[int]) -> set[int]:
        """Return those offsets of a partition whose commands came from the inbox, from before these ends."""
        ...


class Backlogs:
    """Finds the records that an erasure must take although they came after its edge."""

    def __init__(self, inbox: Inbox | None, edges: Edges, finder: RecordFinder, partitions: int) -> None:
        self._inbox = inbox
        self._edges = edges
        self._finder = finder
        self._partitions = partitions

    async def take(self, **names: str) -> Backlog | None:
        """Return the present backlog, if there is one. Call this before taking the edge."""
        ends = await self._inbox.read_backlog() if self._inbox else []
        return Backlog(ends=ends, **names) if ends else None

    async def is_waiting(self, note: HoldOrErasure) -> bool:
        """Tell whether a note has a backlog that is not forwarded yet."""
        return bool(note.backlog and self._inbox and not await self._inbox.is_forwarded(note.backlog["ends"]))

    async def has_arrived(self, ctx: Context, note: HoldOrErasure) -> bool:
        """Tell whether the views show all of a note's backlog."""
        if note.backlog is None or self._inbox is None:
            return True
        if await self.is_waiting(note):
            return False
        edge = await self._edges.take(self._inbox.command_ends)
        return not (await self._edges.wait_briefly(edge) and await self._edges.wait(ctx, edge))

    async def find_records(self, note: HoldOrErasure) -> AsyncIterator[Records]:
        """Yield the records that a note's backlog has made, in parts."""
        if note.backlog is None or note.extent is None or self._inbox is None:
            return
        backlog, extent = Backlog.model_validate(note.backlog), Extent.model_validate(note.extent)
        later: dict[int, set[int]] = defaultdict(set)
        # The offsets of another epoch, as after a repartition, say nothing about this inbox.
        epoch = Position.unpack(extent.edge[0]).epoch
        if (await self._edges.read_position(note.slot)).epoch != epoch:
            return

        def note_source(slot: int, row: Row) -> bool:
            if _is_named(backlog, row) and not extent.covers(slot, source := row.get("source", 0)):
                later[slot % self._partitions].add(Position.unpack(source).offset)
            return False

        async for _ in self._scan(note, backlog, note_source):
            pass
        forwarded = {
            (partition, Position(epoch, offset).packed)
            for partition, offsets in later.items()
            for offset in await self._inbox.select_forwarded(backlog.ends, partition, offsets)
        }
        if forwarded:
            async for records in self._scan(
                note, backlog, lambda slot, row: (slot % self._partitions, row.get("source")) in forwarded
            ):
                yield records

    async def _scan(self, note: HoldOrErasure, backlog: Backlog, wanted: Wanted) -> AsyncIterator[Records]:
        if backlog.user is not None:
            yield await self._finder.find_person(note.tenant, backlog.user, wanted)
        else:
            async for part in self._finder.find_tenant(note.tenant, wanted, _OWNERS_AT_ONCE):
                yield part


def _is_named(backlog: Backlog, row: Row) -> bool:
    return backlog.agent in {None, row.get("agent")} and backlog.group in {None, row.get("group")}

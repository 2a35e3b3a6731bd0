"""Find what is left of something that was erased, and make its receipt. Servers and auditors do that alike."""

from __future__ import annotations

import asyncio
from collections import Counter, defaultdict
from collections.abc import Awaitable, Callable, Collection, Iterable, Sequence
from dataclasses import dataclass
from typing import NamedTuple, TypeVar

from mnemolog.audit.fact_index import FactIndex
from mnemolog.audit.log_reader import AuditSubject, Facts, collect_records
from mnemolog.audit.proof.erasure_receipt import NothingErased, Scan, count_kept_commands, receipt, scan_partition
from mnemolog.audit.proof.slot_scan import Footprint, name_thing, scan_slots
from mnemolog.domain.aggregates import message, session
from mnemolog.domain.aggregates.person import THINGS, PersonErased
from mnemolog.domain.codec import decode_fact
from mnemolog.domain.ports.audit import StoredVectors
from mnemolog.domain.ports.usage import find_erased_queries
from mnemolog.domain.values.errors import Corrupt, Unavailable
from mnemolog.domain.values.ids import parse_id, partition_of, slot_in
from mnemolog.domain.values.schema import Json
from mnemolog.domain.values.streams import kind_of, own_id, tenant_of
from mnemolog.domain.values.times import from_text, to_text
from mnemolog.server.ports import Deployment
from mnemolog.server.retention.unpurged import Remainder

_T = TypeVar("_T")
_ROWS_AT_ONCE = 500
_NOT_COVERED = (
    "backups, exports, consumers' copies, the disks of Kafka and of a Qdrant server, other names of a person,"
    " and what earlier erasures have left in other slots"
)
CountRows = Callable[[int, Sequence[str]], Awaitable[int]]
"""Returns how many of these rows a partition of the views has."""
OpenIndex = Callable[[], StoredVectors]


class Inspection(NamedTuple):
    """What the log says of an erasure, what each searched place has left, and which could not be searched."""

    scan: Scan
    footprint: Footprint
    remains: Sequence[Remainder]
    unseen: Sequence[str]

    def explain(self) -> list[Json]:
        """Return the places where something is left."""
        return [
            {**one._asdict(), "until": one.until and to_text(one.until), "partitions": list(one.partitions)}
            for one in self.remains
            if one.amount
        ]

    def make_receipt(self, created: int) -> Json:
        """Return the unsigned receipt. `created` must precede the inspection, as later heads may have newer facts."""
        left = {one.place: one.amount for one in self.remains}
        more = {"partitions": sorted(self.footprint.values), "remains": self.explain(), "not_covered": _NOT_COVERED}
        return receipt(self.scan, to_text(created), left, self.unseen) | more


@dataclass(frozen=True, slots=True)
class Inspector:
    """Searches a deployment.

    `closed_indexes` lists the vector indexes that this process does not have open; `find_points` asks the one that it
    has. Without `facts`, whole partitions are read: an auditor need not trust the views. Unless it may
    `read_commands`, all commands from before an erasure count as left, as they do for a person.
    """

    deployment: Deployment
    count_rows: CountRows
    closed_indexes: Callable[[], Iterable[OpenIndex]]
    find_points: Callable[[Sequence[str]], Awaitable[Sequence[str]]] | None = None
    facts: FactIndex | None = None
    read_commands: bool = True

    async def inspect(self, named: str, event: int | None = None, *, tenant: str | None = None) -> Inspection:
        """Search for a stream, by its name or an id in it; `event` names one event of a session.

        Raises NothingErased, also for what is not of `tenant`; Corrupt; Unavailable.
        """
        partitions = self.deployment.partitions
        slot = AuditSubject(stream=named).slot
        if slot is None:
            raise _make_unknown_stream_error(named)
        home = partition_of(slot, partitions)
        scan = await self._read("", [slot], lambda log: _scan_stream(log, home, named, event, tenant))
        found = _make_footprint(scan, home)
        commands = None
        if found.wide:
            some = range(partitions) if found.slots is None else {partition_of(one, partitions) for one in found.slots}
            await self._read(found.tenant, found.slots, lambda log: scan_slots(log, some, found))
        elif self.read_commands:
            commands = await self._read("", (), lambda log: count_kept_commands(log, home, scan))
        remains = [await self._search_views(found.things)]
        unseen = list[str]()
        if indexed := sorted(own_id(one) for one in found.things if kind_of(one) in self.deployment.indexed_kinds):
            remains += await self._search_vectors(indexed, unseen)
        if found.queries is not None:
            async with self.deployment.usage() as usage:
                why = "usage records with earlier queries, which may repeat it; they follow the log within seconds"
                remains.append(Remainder("queries", await usage.count(found.queries), why, None, [home]))
        return Inspection(scan, found, [*await self.deployment.find_remains(found, commands), *remains], unseen)

    async def _read(self, tenant: str, slots: Collection[int] | None, work: Callable[[Facts], Awaitable[_T]]) -> _T:
        """Work on the facts of some slots, or else of a tenant. That may take seconds, so it has its own thread."""
        selection = None
        if self.facts is not None:
            selection = await (self.facts.tenant(tenant) if slots is None else self.facts.slots(slots))

        async def run() -> _T:
            async with self.deployment.log() as log:
                return await work(log if selection is None else selection.reader(log))

        return await asyncio.to_thread(asyncio.run, run())

    async def _search_views(self, things: Iterable[str]) -> Remainder:
        keys = defaultdict[int, list[str]](list)
        rows = Counter[int]()
        for thing in things:
            if (slot := _find_slot(thing)) is not None:
                keys[partition_of(slot, self.deployment.partitions)].append(thing)
        for partition, named in keys.items():
            for start in range(0, len(named), _ROWS_AT_ONCE):
                rows[partition] += await self.count_rows(partition, named[start : start + _ROWS_AT_ONCE])
        return Remainder("views", rows.total(), "they follow the log within seconds", None, sorted(+rows))

    async def _search_vectors(self, identifiers: Sequence[str], unseen: list[str]) -> Sequence[Remainder]:
        async def search(open_index: OpenIndex) -> int:
            index = open_index()
            try:
                return await index.count_stored(identifiers)
            finally:
                await index.close()

        counts = []
        try:
            if self.find_points is not None:
                counts.append(len(await self.find_points(identifiers)))
        except Unavailable as error:
            unseen.append(f"vectors: {error}")
        for open_index in self.closed_indexes():
            try:
                counts.append(await asyncio.to_thread(asyncio.run, search(open_index)))
            except (Corrupt, Unavailable) as error:
                unseen.append(f"vectors: {error}")
        why = "an index follows the log within seconds; an unused one goes by `mnemolog vectors migrate --drop`"
        return [Remainder("vectors", sum(counts), why)] if counts else []


async def _scan_stream(log: Facts, partition: int, named: str, event: int | None, tenant: str | None) -> Scan:
    records = await collect_records(log, [partition], AuditSubject(stream=named).wants)
    if not records or tenant not in {None, records[0].headers["tenant"]}:
        raise _make_unknown_stream_error(named)
    stream = records[0].headers["stream"]
    entry = None
    if event is not None:
        entry = session.entry(event)
    elif kind_of(stream) == "group" and "/" not in named:  # a group has its first message's id, so it is named in full
        entry = message.entry(named)
    return await scan_partition(log, partition, stream, int(records[0].headers["slot"]), entry)


def _make_footprint(scan: Scan, partition: int) -> Footprint:
    """Return what the erased stream itself tells."""
    things = {name_thing(scan.stream, one["subject"]) for one in scan.erased.values() if scan.means(one["subject"])}
    last = decode_fact(scan.erasures[-1], linked=False)
    found = Footprint(tenant_of(scan.stream), {scan.slot}, things, from_text(scan.until), last.offset)
    found.values[partition] = scan.left()
    found.queries = find_erased_queries(scan.erasures[-1])
    found.wide = kind_of(scan.stream) in {"person", "owner", "space"}
    if isinstance(closed := last.payload, PersonErased):
        if closed.ends != "erasure":
            detail = f"{scan.stream} is not the erasure of a person"
            raise NothingErased(detail)
        things.update(closed.things)
        slots = closed.extent.slots if closed.extent else None
        if closed.extent is None and len(closed.things) < THINGS:
            slots = [slot for thing in things if (slot := _find_slot(thing)) is not None]
        found.slots = None if slots is None else {scan.slot, *slots}
    return found


def _find_slot(thing: str) -> int | None:
    identifier = parse_id(thing.rsplit("/", 3)[-3] if kind_of(thing) == "event" else own_id(thing))
    return None if identifier is None else slot_in(identifier)


def _make_unknown_stream_error(named: str) -> NothingErased:
    return NothingErased(f"the log knows of no stream {named}")

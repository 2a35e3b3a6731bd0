"""Make one attempt to finish a recorded erasure: find the data, hide it, and close the erasure if nothing remains.

An attempt is idempotent, so any number of processes may repeat it until the status is `CLOSED`. Closing an erasure
erases the fact that contains the person's name.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import Enum, auto
from typing import Any, Literal, NamedTuple, assert_never

from mnemolog.domain.aggregates.person import (
    ClosePerson,
    Extent,
    PersonNote,
    Things,
)
from mnemolog.projections.people import HoldOrErasure
from mnemolog.projections.person_records import PersonRecords, RecordFinder, before_cutoff
from mnemolog.service.context import Context
from mnemolog.service.erasure.backlog import Backlogs
from mnemolog.service.erasure.hiding import RecordHider
from mnemolog.service.erasure.recording import limit_things


class Status(Enum):
    """The result of an attempt. If several statuses apply, the one listed first is used."""

    WAITING_FOR_VIEWS = auto()
    """The views lag behind the routers, so forwarded records may have been missed. Retry at once."""
    WAITING_FOR_INBOX = auto()
    """Some of the backlog is still in the inbox. Retry when the routers have advanced."""
    ON_HOLD = auto()
    """A legal hold protects some of the data. Retry when the holds have changed."""
    CLOSED = auto()


class Delay(NamedTuple):
    """Why an erasure is still open: a `reason` for programs, and a `detail` that clients display to people."""

    reason: Literal["lag", "hold"]
    detail: str


def describe_status(status: Status) -> Delay | None:
    """Return why an erasure with this status is still open, or None if it is closed."""
    match status:
        case Status.WAITING_FOR_VIEWS:
            return Delay("lag", "the erasure continues when the sequencers and projectors have caught up")
        case Status.WAITING_FOR_INBOX:
            return Delay("lag", "the erasure continues when Kafka's inbox has caught up")
        case Status.ON_HOLD:
            return Delay("hold", "the erasure continues when the legal holds on the remaining data are released")
        case Status.CLOSED:
            return None
        case _:
            assert_never(status)


@dataclass(frozen=True, slots=True)
class Progress:
    """An erasure's status, the `counts` of hidden entities by kind, and the records `left` under legal holds.

    With `WAITING_FOR_INBOX`, `unforwarded` is the result of `Backlogs.count_waiting`.
    """

    status: Status
    counts: Mapping[Any, int]
    left: PersonRecords = field(default_factory=PersonRecords)
    unforwarded: int = 0


class ErasureAttempts:
    """Carries out recorded erasures. The views must have passed an erasure's cutoff first."""

    def __init__(self, finder: RecordFinder, hider: RecordHider, backlogs: Backlogs) -> None:
        self._finder = finder
        self._hider = hider
        self._backlogs = backlogs

    async def run(self, ctx: Context, erasure: HoldOrErasure) -> Progress:
        """Hide the remaining data of an erasure, and close it unless a hold or the backlog prevents that."""
        # 1. Hide the data from before the cutoff.
        extent = Extent.model_validate(erasure.extent) if erasure.extent else None
        records = await self._find_stored(erasure)
        await self._finder.measure_sessions(ctx.tenant, records)
        counts = Counter(records.count())
        # Keep the higher of the two counts, since an earlier attempt may have hidden some of the data.
        counts |= Counter[Any](extent.counts if extent else {})
        held_records = await self._hider.hide(ctx, records)

        # 2. Hide the data that has arrived from the inbox. Count the waiting records first, so that a count of 0 means
        # nothing was missed.
        unforwarded = await self._backlogs.count_waiting(erasure)
        if not await self._backlogs.wait_for_views(ctx, erasure):
            return Progress(Status.WAITING_FOR_VIEWS, counts - Counter(held_records.count()), held_records)
        things = [*erasure.things, *records.list_things(ctx.tenant)]
        async for late_records in self._backlogs.find_records(erasure):
            held_records.merge(await self._hider.hide_late(ctx, late_records))
            records.merge(late_records)
            counts |= Counter(records.count())
            things += late_records.list_things(ctx.tenant)

        # 3. Close the erasure, unless some data is on hold or has yet to arrive.
        if unforwarded or held_records:
            status = Status.WAITING_FOR_INBOX if unforwarded else Status.ON_HOLD
            return Progress(status, counts - Counter(held_records.count()), held_records, unforwarded)
        closing_fields: dict[str, Any] = {"things": limit_things(dict.fromkeys(things))}
        if extent:
            closing_fields["extent"] = extent.model_dump(exclude_defaults=True) | {"counts": dict(counts)}
        closing = ClosePerson(target=PersonNote(id=erasure.id), parts=(Things(**closing_fields),))
        await self._hider.send(ctx, {erasure.id: closing})
        return Progress(Status.CLOSED, counts)

    async def find_remaining(self, erasure: HoldOrErasure) -> PersonRecords:
        """Return the data that the next attempt would hide."""
        records = await self._find_stored(erasure)
        async for late_records in self._backlogs.find_records(erasure):
            records.merge(late_records)
        return records

    async def _find_stored(self, erasure: HoldOrErasure) -> PersonRecords:
        """Return an erasure's data from before its cutoff. A "tenant" erasure names no user, so it has none."""
        if erasure.what == "tenant":
            return PersonRecords()
        if erasure.extent is None:  # an erasure from an earlier release, or from a publisher, has only its timestamp
            return await self._finder.find_person(
                erasure.tenant, erasure.user, lambda _, row: row["created"] <= erasure.created
            )
        return await self._finder.find_person(
            erasure.tenant, erasure.user, before_cutoff(Extent.model_validate(erasure.extent))
        )

"""Record the request to erase a person, which is the first stage of the erasure (see `person`).

The record is a fact in the log, so any process can continue the erasure. It stores the *extent*, which is the erasure's
scope with its cutoff, and the inbox's backlog if there is one. For the receipt, it also lists the *things*: the ids of
the data to erase.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable
from typing import Any

from mnemolog.domain.aggregates.named_session import SPACE_KEY
from mnemolog.domain.aggregates.person import (
    THINGS,
    Backlog,
    ClosePerson,
    ErasePerson,
    Extent,
    PersonNote,
    PersonTarget,
    Things,
)
from mnemolog.domain.integrity import canonical_json
from mnemolog.domain.values.outcomes import Accepted, Reason, Rejected
from mnemolog.domain.values.rules import FACT_VALUE_LIMIT
from mnemolog.domain.values.schema import Command, dump_given, nonempty
from mnemolog.domain.values.streams import own_id
from mnemolog.projections.people import StorePeople
from mnemolog.projections.person_records import PersonRecords, RecordFinder
from mnemolog.service.bus import CommandBus
from mnemolog.service.context import Context
from mnemolog.service.erasure.backlog import Backlogs
from mnemolog.service.erasure.cutoff import CommandEnds, Cutoffs
from mnemolog.service.errors import ServiceError, rejection_error

_BACKLOG_PART = "backlog"  # gives a backlog's record its own command id under the call's idempotency key
NOBODY = "(the whole tenant)"
"""The placeholder user name for erasures that are not about a person."""


class ErasureRecorder:
    """Writes the facts that open erasures."""

    def __init__(
        self, bus: CommandBus, views: StorePeople, finder: RecordFinder, cutoffs: Cutoffs, backlogs: Backlogs
    ) -> None:
        self._bus = bus
        self._views = views
        self._finder = finder
        self._cutoffs = cutoffs
        self._backlogs = backlogs

    async def begin(
        self, ctx: Context, user: str, extent: Extent, records: PersonRecords | None, backlog: Backlog | None = None
    ) -> tuple[str, Extent]:
        """Record an erasure and return its id and extent. `records` is None if the views have not passed the cutoff.

        Raises ServiceError if the command is rejected.
        """
        things = []
        if records is not None:
            await self._finder.measure_sessions(ctx.tenant, records)
            extent_fields: dict[str, Any] = {"counts": records.count()}
            if backlog is None:  # Only list the slots if there is no inbox backlog, which could add data to any slot.
                extent_fields["slots"] = sorted(records.find_slots(ctx.tenant))
            extent = Extent(**dump_given(extent) | extent_fields)
            things = limit_things(records.list_things(ctx.tenant))

        part = Things(things=things, extent=extent, **nonempty(backlog=backlog))
        command = ErasePerson(target=PersonTarget(user=user), parts=(part,))
        envelope = self._bus.make_envelope(ctx, extent.request or self._bus.make_id(ctx), command)
        (result,) = await self._bus.send_envelopes(ctx.lift_restriction() if user == NOBODY else ctx, [envelope])

        if extent.request and (earlier_request := await self._finder.find_request(ctx.tenant, extent.request)):
            return earlier_request  # Return the recorded erasure, which a concurrent retry may have written.
        if isinstance(result, Rejected):
            raise rejection_error(result)
        return own_id(result.facts[0].stream), extent

    async def mark_tenant_erasure(self, ctx: Context, extent: Extent) -> None:
        """Record that a tenant was erased, for a request that has no idempotency key.

        `outcomes tail` uses this record to hide the ids of the tenant's earlier events.
        """
        erasure_id, _ = await self.begin(ctx, NOBODY, extent, None)
        closing = ClosePerson(target=PersonNote(id=erasure_id), parts=(Things(),))
        envelope = self._bus.make_envelope(ctx, self._bus.make_id(ctx), closing)
        await self._bus.send_envelopes(ctx.lift_restriction(), [envelope])

    async def record_tenant_backlog(self, ctx: Context, command_ends: CommandEnds) -> bool:
        """Schedule the erasure of a tenant's records in the inbox. Return whether any may still arrive."""
        return await self._record_backlog(ctx, await self._find_backlog(ctx, command_ends)) is not None

    async def send_erasure(
        self, ctx: Context, command_ends: CommandEnds, command: Command, noun: str, **names: str
    ) -> Accepted | str:
        """Send an erasure command, and schedule the erasure of any matching records in the inbox (see `Backlog`).

        Return the outcome, or the erasure's id if nothing is stored yet but records may arrive. Raises ServiceError.
        """
        pending = await self._find_backlog(ctx, command_ends, **names)
        try:
            accepted = await self._bus.send(ctx, command, noun)
        except ServiceError as error:  # After any other error, such as a legal hold, do not schedule an erasure.
            if error.reason is Reason.NOT_FOUND and (erasure_id := await self._record_backlog(ctx, pending)):
                return erasure_id
            raise
        await self._record_backlog(ctx, pending)
        return accepted

    async def delete_session(
        self, ctx: Context, command_ends: CommandEnds, user: str, name: str, delete: Callable[[], Awaitable[bool]]
    ) -> bool:
        """Call `delete`, and schedule the erasure of any of the session's events that are still in the inbox.

        Returns true if the session was stored, or if such an erasure is pending.
        """
        # Make the session part of the command id, because a caller may delete several sessions with one idempotency
        # key.
        part = canonical_json.text([_BACKLOG_PART, user, name])
        pending = await self._find_backlog(ctx, command_ends, part, user=user, agent=SPACE_KEY, group=name)
        was_stored = await delete()
        return await self._record_backlog(ctx, pending, part) is not None or was_stored

    async def _find_backlog(
        self, ctx: Context, command_ends: CommandEnds, part: str = _BACKLOG_PART, **names: str
    ) -> tuple[Extent, Backlog] | None:
        backlog = await self._backlogs.take(**names)
        if backlog is None:
            return None
        request = None if ctx.idempotency_key is None else self._bus.make_id(ctx, part)
        return Extent(edge=await self._cutoffs.take(command_ends), tenant=True, **nonempty(request=request)), backlog

    async def _record_backlog(
        self, ctx: Context, pending: tuple[Extent, Backlog] | None, part: str = _BACKLOG_PART
    ) -> str | None:
        """Record a pending backlog, and return the id of this call's open erasure, or None.

        A retry reuses the first call's erasure, so it does not erase records that arrived after that call.
        """
        if self._backlogs.has_inbox and ctx.idempotency_key is not None:
            earlier_request = await self._finder.find_request(ctx.tenant, self._bus.make_id(ctx, part))
            if earlier_request is not None:
                earlier_id, _ = earlier_request
                open_ids = {row.id for row in await self._views.list_holds_and_erasures(ctx.tenant, NOBODY)}
                return earlier_id if earlier_id in open_ids else None

        if pending is None:
            return None
        extent, backlog = pending
        # Ignore the credential's write limits here, because the guard has already allowed the deletion.
        unlimited = Context(ctx.principal).lift_limit()
        erasure_id, _ = await self.begin(unlimited, NOBODY, extent, records=None, backlog=backlog)
        return erasure_id


def limit_things(things: Iterable[str]) -> list[str]:
    """Return the longest prefix of `things` that fits into a fact. A receipt finds the rest by their slots."""
    fitting = list[str]()
    room = FACT_VALUE_LIMIT * 3 // 4  # the rest is for the fact's other fields
    for thing in things:
        room -= len(ascii(thing)) + 1  # about its size in JSON, with quotes, escapes and a comma
        if room < 0 or len(fitting) == THINGS:
            break
        fitting.append(thing)
    return fitting

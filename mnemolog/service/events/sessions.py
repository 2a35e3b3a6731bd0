"""Use cases for sessions and their events. Anyone with access to a memory space can read and change its sessions.

A write returns the values that it wrote, regardless of concurrent writes. Only a retry is answered from the views, so
that it shows nothing that has been deleted since.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, NamedTuple, cast

from mnemolog.domain.aggregates import session_commands as commands
from mnemolog.domain.aggregates import strategy
from mnemolog.domain.aggregates.maintenance import CompleteExtraction, ExtractedTarget
from mnemolog.domain.aggregates.session import sequence_of
from mnemolog.domain.ports.audit import AuditQuestion
from mnemolog.domain.ports.queries import CountedPage, EventFilter, EventRow, SessionFilter, SessionRow
from mnemolog.domain.values.outcomes import Accepted
from mnemolog.domain.values.schema import dump_given, nonempty
from mnemolog.domain.values.times import to_text
from mnemolog.service.context import Context
from mnemolog.service.errors import not_found_error
from mnemolog.service.events.event_pages import read_counted_page
from mnemolog.service.events.use_cases import SPACE, locate_space, read_space
from mnemolog.service.models import parse_request
from mnemolog.service.use_case import UseCases, use_case

SESSION = "session"
EVENT = "event"
_SESSION_FIELDS = ("version", *commands.SessionChange.model_fields)
_EVENT_FIELDS = ("body", "type", "emitter")


class SessionRef(NamedTuple):
    """A space id and a session id."""

    space: str
    session: str


class Sessions(UseCases):
    """Use cases for the sessions in memory spaces."""

    @use_case()
    async def create(self, ctx: Context, space: str, new: commands.NewSession) -> SessionRow:
        """Create a session. Without a lifecycle strategy, the default strategy applies."""
        command = commands.CreateSession(target=await locate_space(self.ports, ctx, space), parts=(new,))
        accepted = await self.ports.bus.send(ctx, command, SPACE)
        fact = accepted.facts[0]
        if accepted.repeated:
            return await self._read_session(ctx, SessionRef(space, fact.subject))

        row = {"id": fact.subject, "space": space, "version": 1, "created": fact.time, **new.model_dump()}
        if not new.lifecycle_strategies:
            # Read the default strategy back, because the sequencer's settings may differ from ours.
            stored = await self.ports.queries.session(ctx.tenant, space, fact.subject)
            row["lifecycle_strategies"] = (
                stored["lifecycle_strategies"]
                if stored is not None and stored["version"] == 1
                else [strategy.default(self.ports.rules())]
            )
        return cast("SessionRow", row)

    @use_case()
    async def page(
        self, ctx: Context, space: str, session_filter: SessionFilter, skip: int, limit: int
    ) -> CountedPage[SessionRow]:
        """List the sessions of a memory space by creation time."""
        await read_space(self.ports, ctx, space)
        page = await self.ports.queries.sessions(ctx.tenant, space, session_filter, skip, limit)
        self.ports.record_usage(ctx, "list", len(page.items), stream=f"space/{space}")
        return page

    @use_case()
    async def get(self, ctx: Context, ref: SessionRef) -> SessionRow:
        """Show a session."""
        row = await self._read_session(ctx, ref)
        self.ports.record_usage(ctx, "read", 1, stream=f"session/{ref.session}")
        return row

    @use_case()
    async def update(
        self, ctx: Context, ref: SessionRef, change: commands.SessionChange, expected: int | None = None
    ) -> SessionRow:
        """Update a session. With `expected`, it must have that version. A new strategy may hide it immediately."""
        target = commands.VersionedSession(**dump_given(await self._locate(ctx, ref)), version=expected)
        before = await self.ports.queries.session(ctx.tenant, *ref)
        accepted = await self.ports.bus.send(ctx, commands.UpdateSession(target=target, parts=(change,)), SESSION)
        if accepted.repeated or before is None:
            return await self._read_session(ctx, ref)

        # If the command expected the version that we read, no other write can have intervened. Otherwise, check the
        # views, and fall back to replaying the log.
        row = {**before, **dump_given(change), "version": before["version"] + 1}
        if expected != before["version"]:
            after = await self.ports.queries.session(ctx.tenant, *ref)
            if after is None or after["version"] != row["version"]:
                row |= await self._replay_session(ctx, ref, accepted.facts[0].time)
        return cast("SessionRow", row)

    @use_case()
    async def delete(self, ctx: Context, ref: SessionRef) -> None:
        """Soft-delete a session with its events."""
        await self.ports.bus.send(ctx, commands.DeleteSession(target=await self._locate(ctx, ref)), SESSION)

    @use_case()
    async def append_events(self, ctx: Context, ref: SessionRef, events: Sequence[commands.NewEvent]) -> list[EventRow]:
        """Append events atomically, with consecutive sequence ids."""
        command = commands.AppendEvents(target=await self._locate(ctx, ref), parts=tuple(events))
        accepted = await self.ports.bus.send(ctx, command, SESSION)
        if accepted.repeated:
            return await self._read_events_again(ctx, ref, accepted)
        return [
            EventRow(
                sequence=sequence,
                body=event.body,
                type=event.type,
                emitter=dump_given(event.emitter),
                created=time,
                writer=ctx.principal.actor,
                stored=time,
            )
            for event, (sequence, time) in zip(events, _list_written_events(accepted), strict=True)
        ]

    @use_case()
    async def update_events(
        self, ctx: Context, ref: SessionRef, changes: Sequence[commands.AnyEventChange]
    ) -> list[EventRow]:
        """Change events atomically, and return their rows. Raises ServiceError if an event is not found."""
        command = commands.UpdateEvents(target=await self._locate(ctx, ref), parts=tuple(changes))
        sequences = [change.sequence_id for change in changes]
        rows_before = await self.ports.queries.event_rows(ctx.tenant, ref.session, sequences)
        accepted = await self.ports.bus.send(ctx, command, SESSION)
        if accepted.repeated:
            return await self._read_events_again(ctx, ref, accepted)

        # Return each row as this command left it, even if the event was changed or deleted since.
        rows_after = await self.ports.queries.event_rows(ctx.tenant, ref.session, sequences)
        times = dict(_list_written_events(accepted))
        rows = []
        for change, before, after in zip(changes, rows_before, rows_after, strict=True):
            time = times[change.sequence_id]
            is_unchanged_since = after is not None and after["created"] == time
            base = after if is_unchanged_since else (before or after)
            if base is None:
                raise not_found_error(EVENT)
            changed_fields = {name: value for name, value in dump_given(change).items() if name in _EVENT_FIELDS}
            rows.append(cast("EventRow", {**base, **changed_fields, "created": time}))
        return rows

    @use_case()
    async def delete_event(self, ctx: Context, ref: SessionRef, sequence: int) -> None:
        """Soft-delete an event. Its sequence id is not reused."""
        target = commands.EventTarget(**dump_given(await self._locate(ctx, ref)), sequence=sequence)
        await self.ports.bus.send(ctx, commands.DeleteEvent(target=target), EVENT)

    @use_case()
    async def list_events(self, ctx: Context, ref: SessionRef, event_filter: EventFilter) -> CountedPage[EventRow]:
        """List a page of events, or the last events, in sequence order."""
        await self._read_session(ctx, ref)
        page = await read_counted_page(self.ports.queries, ctx.tenant, ref.session, event_filter)
        self.ports.record_usage(ctx, "list", len(page.items), stream=f"session/{ref.session}")
        return page

    @use_case()
    async def list_extractions(self, ctx: Context, space: str, skip: int, limit: int) -> CountedPage[SessionRow]:
        """List a memory space's sessions that are due for extraction, most overdue first."""
        await read_space(self.ports, ctx, space)
        page = await self.ports.queries.extractions(ctx.tenant, space, skip, limit)
        self.ports.record_usage(ctx, "list", len(page.items), stream=f"space/{space}")
        return page

    @use_case()
    async def complete_extraction(self, ctx: Context, ref: SessionRef, through: str | None) -> None:
        """Record that the memories of a session have been extracted. By default, this hides the session."""
        target = parse_request(ExtractedTarget, dump_given(await self._locate(ctx, ref)) | nonempty(through=through))
        await self.ports.bus.send(ctx, CompleteExtraction(target=target), SESSION)

    async def _locate(self, ctx: Context, ref: SessionRef) -> commands.SessionTarget:
        return commands.SessionTarget(**dump_given(await locate_space(self.ports, ctx, ref.space)), session=ref.session)

    async def _read_session(self, ctx: Context, ref: SessionRef) -> SessionRow:
        await read_space(self.ports, ctx, ref.space)
        row = await self.ports.queries.session(ctx.tenant, *ref)
        if row is None:
            raise not_found_error(SESSION)
        return row

    async def _replay_session(self, ctx: Context, ref: SessionRef, time: int) -> dict[str, Any]:
        """Replay a session's mutable fields as of a timestamp. Return `{}` if the session was hidden by then.

        With concurrent writers, only the log knows the version that a write produced. Returning a later version would
        let `If-Match` overwrite their changes.
        """
        state = await self.ports.audits.state(AuditQuestion(ctx.tenant, stream=ref.session), to_text(time))
        return {name: row[name] for row in state["rows"] if row["kind"] == SESSION for name in _SESSION_FIELDS}

    async def _read_events_again(self, ctx: Context, ref: SessionRef, accepted: Accepted) -> list[EventRow]:
        """Return the current state of an earlier write's events. Raises ServiceError if all are deleted."""
        await self._read_session(ctx, ref)
        sequences = [sequence for sequence, _ in _list_written_events(accepted)]
        rows = [row for row in await self.ports.queries.event_rows(ctx.tenant, ref.session, sequences) if row]
        if not rows:
            raise not_found_error(EVENT)
        return rows


def _list_written_events(accepted: Accepted) -> list[tuple[int, int]]:
    """Return each written event's sequence id and timestamp, skipping the facts of strategies that became due."""
    return [(sequence_of(fact.subject), fact.time) for fact in accepted.facts if fact.subject.startswith("event/")]

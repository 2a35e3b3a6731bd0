"""Trace an outcome or a dead letter to its event, without revealing anything about an erased user.

Outcomes and dead letters outlive erasures, so they contain nothing from the original record. Its sender and id are
read from that record instead, for as long as the log retains it.

1. A sender or an id can be personal data, as in `user/ann` or `ann@example.org-7`. Both are *withheld* once the
   record's user has been erased, although Kafka still retains the record.
2. If we cannot tell whether an erasure applies to a record, we withhold its sender and id.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterable
from contextlib import suppress
from typing import Any, NamedTuple

from mnemolog.domain.aggregates.person import Backlog, ClosePerson, ErasePerson
from mnemolog.domain.codec import EVENT_ID, FORMER_ID, decode_command
from mnemolog.domain.events.inbox import recover_event
from mnemolog.domain.events.inbox_positions import POSITION_HEADER, InboxPosition
from mnemolog.domain.values.errors import Malformed
from mnemolog.domain.values.ids import command_id
from mnemolog.domain.values.records import CommandRecord
from mnemolog.domain.values.schema import NAME_LIMIT
from mnemolog.domain.values.streams import own_id

_USER_FIELDS = ("user", "invoker")
_ID_FIELDS = ("memory", "message", "session", "space", "id")


class Sender(NamedTuple):
    """A record's origin, as stated by the record itself. Missing, withheld and non-string attributes are None."""

    source: str | None = None
    tenant: str | None = None
    type: str | None = None
    id: str | None = None


class Trace(NamedTuple):
    """The origin of a record, and the time (µs) at which it arrived.

    `owners` contains the user and the ids that the record refers to. If the record is too malformed to tell, `owners`
    is empty, and `text` contains its raw value. `text` is None if a data folder has already cleared the value.
    """

    time: int
    sender: Sender
    owners: frozenset[str] = frozenset()
    text: str | None = ""
    command_ids: frozenset[str] = frozenset()
    is_withheld: bool = False

    def matches(self, tenant: str | None, source: str | None, event_id: str | None) -> bool:
        """Return whether the record has the given tenant, source and event id. A filter that is None matches anything.

        An event id also matches a command whose id was derived from it.
        """
        sender = self.sender
        if tenant not in {None, sender.tenant} or source not in {None, sender.source}:
            return False
        if event_id is None or event_id == sender.id:
            return True
        if not (self.command_ids and sender.tenant and sender.source):
            return False
        return not self.command_ids.isdisjoint([event_id, command_id(sender.tenant, sender.source, event_id)])


class PersonErasure(NamedTuple):
    """The erasure of a user, or of the whole tenant if `user` is None. `things` lists the erased items' ids.

    The user's name is read from the erase command. It may be unknown in embedded mode, which clears that command too.
    """

    tenant: str
    time: int
    user: str | None = None
    things: frozenset[str] = frozenset()
    is_cleared: bool = False

    def covers(self, trace: Trace) -> bool:
        """Return whether this erasure applies to the data in a traced record."""
        if trace.sender.tenant not in {None, self.tenant} or trace.time > self.time:
            return False
        if self.is_cleared:
            return trace.text is None and trace.sender.id is None
        if self.user is None or self.user in trace.owners or not self.things.isdisjoint(trace.owners):
            return True
        return trace.text is None or _mentions(trace.text, self.user)

    def is_named_in(self, sender: Sender) -> bool:
        """Return whether a source or an id contains the user's name, even if the record belongs to another user."""
        is_same_tenant = sender.tenant in {None, self.tenant}
        return (
            is_same_tenant
            and self.user is not None
            and _mentions(f"{sender.source or ''} {sender.id or ''}", self.user)
        )


class PlanErasure(NamedTuple):
    """An erasure plan that was applied to a user.

    No record keeps the erased text, so any of the user's earlier rejected events may contain it.
    """

    tenant: str
    time: int
    user: str

    def may_cover(self, trace: Trace) -> bool:
        """Return whether a traced record may contain what the plan erased."""
        return PersonErasure(self.tenant, self.time, self.user).covers(trace)


def trace_event(record: CommandRecord) -> Trace:
    """Return the source, tenant, type and id that an inbox record claims, even if the event is invalid."""
    event = recover_event(record)
    return _make_trace(record, record.time, [event.get(name) for name in Sender._fields], event.get("data"))


def trace_command(record: CommandRecord) -> Trace:
    """Return the origin of a record in the command log.

    The record may also be an event that was meant for the inbox, but was sent to the wrong topic.
    """
    headers = record.headers
    if "actor" not in headers and "tenant" not in headers:
        return trace_event(record)

    value = None
    with suppress(ValueError, RecursionError):
        value = json.loads(record.value or b"")
    # Use the time when the event arrived in the inbox. An erasure also covers events that were still waiting there, and
    # only became commands later.
    arrival = InboxPosition.parse(headers.get(POSITION_HEADER, ""))
    attributes = [headers.get(name) for name in ("actor", "tenant", "ce_type", EVENT_ID)]
    trace = _make_trace(record, (arrival and arrival.time) or record.time, attributes, value)
    return trace._replace(command_ids=frozenset(headers[name] for name in ("ce_id", FORMER_ID) if name in headers))


def find_user(record: CommandRecord) -> str | None:
    """Return the user whose data a command writes, or None if it only addresses an id."""
    with suppress(Malformed):
        target = decode_command(record).command.target
        if not any(hasattr(target, name) for name in _ID_FIELDS):
            return next((getattr(target, name) for name in _USER_FIELDS if hasattr(target, name)), None)
    return None


def read_erasure(record: CommandRecord) -> PersonErasure | None:
    """Return the erasure of a user or tenant that a command requests, or None for any other record."""
    if record.headers.get("ce_type") != ErasePerson.TYPE:
        return None
    erasure = PersonErasure(record.headers.get("tenant", ""), record.time)
    if record.value is None:
        return erasure._replace(is_cleared=True)

    with suppress(Malformed):
        match decode_command(record).command:
            case ErasePerson(target=target, parts=(part,)) if not (part.extent and part.extent.tenant):
                return erasure._replace(user=target.user, things=frozenset(map(own_id, part.things)))
            # A backlog that names a user means a smaller deletion, such as that of one conversation, rather than a
            # tenant's erasure.
            case ErasePerson(parts=(part,)) if (part.backlog or Backlog(ends=[0])).user is None:
                return erasure
    return None


def read_plan(record: CommandRecord) -> PlanErasure | None:
    """Return the erasure plan that a command announces, or None for any other record."""
    if record.headers.get("ce_type") == ClosePerson.TYPE:
        with suppress(Malformed):
            envelope = decode_command(record)
            if isinstance(envelope.extras, dict) and isinstance(user := envelope.extras.get("plan_user"), str):
                return PlanErasure(envelope.tenant, record.time, user)
    return None


def withhold_erased(trace: Trace, erasures: Iterable[PersonErasure]) -> Trace:
    """Remove the source and id from a trace if they may identify an erased user."""
    if not any(
        erasure.covers(trace) or (trace.time <= erasure.time and erasure.is_named_in(trace.sender))
        for erasure in erasures
    ):
        return trace
    return trace._replace(sender=trace.sender._replace(source=None, id=None), is_withheld=True)


def _make_trace(record: CommandRecord, time: int, attributes: list[Any], data: object) -> Trace:
    sender = Sender(*(text[:NAME_LIMIT] if isinstance(text, str) else None for text in attributes))
    if owners := _list_owners(data):
        return Trace(time, sender, owners)
    return Trace(time, sender, text=None if record.value is None else record.value.decode(errors="replace"))


def _list_owners(data: object) -> frozenset[str]:
    """Return the user and item ids that a record's `data` refers to, whether it is a plain event or a command."""
    if not isinstance(data, dict):
        return frozenset()
    target = data.get("target")
    values = map(target.get, _USER_FIELDS + _ID_FIELDS) if isinstance(target, dict) else [data.get("user")]
    return frozenset(str(value) for value in values if isinstance(value, str | int))


def _mentions(text: str, name: str) -> bool:
    """Return whether a name occurs in a text, as it is or escaped for JSON, and not as part of a longer word."""
    spellings = [spelling for spelling in (name, json.dumps(name)[1:-1]) if spelling in text]
    return any(re.search(rf"(?<![^\W_]){re.escape(spelling)}(?![^\W_])", text) for spelling in spellings)

"""Legal holds: a command that would delete data of a person under a legal hold is refused, for every caller.

An erasure that began before the hold continues, because hidden data cannot be shown again.
"""

from __future__ import annotations

from collections.abc import Iterator

from mnemolog.domain.aggregates import maintenance, memory, message, session_commands, space
from mnemolog.domain.aggregates.person import is_held, make_hold_mark
from mnemolog.domain.aggregates.state import (
    DecisionContext,
    GroupState,
    MemoryState,
    SessionState,
    SpaceState,
    StateReader,
)
from mnemolog.domain.erasure import owner, ranges
from mnemolog.domain.values.outcomes import Rejected
from mnemolog.domain.values.schema import Command
from mnemolog.domain.values.streams import stream

_SESSIONS = 10_000
"""The most sessions of a space that are searched for participants under a legal hold."""


def refusal(reader: StateReader, context: DecisionContext, command: Command) -> Rejected | None:
    """Return a rejection if the command deletes data under a legal hold, otherwise None."""
    about = _find_deletion_target(command)
    if about is None or not reader.list_owned(make_hold_mark(reader, context.slot), 1):
        return None
    if isinstance(command, owner.EraseOwner | message.DeleteConversation):
        marks = iter([memory.owner_mark(reader, context.tenant, command.target.agent, command.target.invoker)])
    else:
        marks = _compute_marks(reader, context, *about)
    return (
        is_held()
        if any(reader.list_owned(make_hold_mark(reader, context.slot, mark), 1) for mark in marks if mark)
        else None
    )


def _find_deletion_target(command: Command) -> tuple[str, str] | None:  # noqa: PLR0911 -- a case for each deletion
    """Return kind and id of what a command deletes; None if it deletes nothing or continues a deletion."""
    match command:
        case owner.EraseOwner() | message.DeleteConversation():
            return "owner", ""
        case memory.DeleteMemory(target=target):
            return "memory", target.memory
        case message.DeleteMessage(target=message_target):
            return "message", message_target.message
        case space.DeleteSpace(target=in_space):
            return "space", in_space.space
        case session_commands.DeleteSession(target=which):
            return "session", which.session
        case session_commands.DeleteEvent(target=event):
            return "session", event.session
        case maintenance.ExecuteStrategy(target=timer) if timer.type == "soft_delete":
            return "session", timer.session
        case maintenance.ExpireRecord(target=record):
            return record.kind, record.id
        case maintenance.Hide(target=hidden):
            return hidden.kind, hidden.id
        case ranges.Erase(target=thing):
            return thing.kind, thing.id
        case ranges.EraseRange(target=range_) if range_.cutoff is not None:
            return ("space" if range_.kind == "contents" else range_.kind), range_.id
        case _:
            return None


def _compute_marks(reader: StateReader, context: DecisionContext, kind: str, identifier: str) -> Iterator[bytes]:
    """Yield the marks of the people whose data it is: the owner, the user of a space, or participants."""
    name = reader.group_of(identifier) if kind == "message" else stream(context.tenant, kind, identifier)  # type: ignore[arg-type]
    found = reader.stream(name) if name else None
    match found.body if found else None:
        case MemoryState(owner=mark) | GroupState(owner=mark):
            yield mark
        case SessionState(participants=people, space=parent):
            yield from people
            above = reader.stream(stream(context.tenant, "space", parent))
            if above and isinstance(above.body, SpaceState):
                yield above.body.owner
        case SpaceState(owner=mark):
            yield mark
            for row in reader.list_owned(space.make_space_mark(reader, identifier), _SESSIONS):
                session = reader.stream(row.stream)
                if session and isinstance(session.body, SessionState):
                    yield from session.body.participants
        case _:
            return

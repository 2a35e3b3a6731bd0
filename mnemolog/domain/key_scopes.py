"""Scope an idempotency key to one user, before a command id is derived from it (ADR 0071).

Once data is erased, the sequencer no longer knows whose it was, so it treats any similar command with the same id as a
retry. Scoping the key gives each user different ids, even if they all number their requests from 1.
"""

from __future__ import annotations

from mnemolog.domain.aggregates.memory import MemoryTarget, Owner
from mnemolog.domain.aggregates.message import Conversation, MessageTarget, NewMessage
from mnemolog.domain.aggregates.named_session import EventOwner
from mnemolog.domain.aggregates.session_commands import CreateSession, InSpace, SessionTarget
from mnemolog.domain.erasure.ranges import ThingTarget
from mnemolog.domain.values.ids import parse_id, proposal_id
from mnemolog.domain.values.schema import ID_LIMIT, Command


def make_prefix(scope: str) -> str:
    """Return the prefix that scopes idempotency keys to a user or an item.

    It includes the name's length, so that the keys of "an" and "ann" cannot collide.
    """
    return f"{len(scope)}\n{scope}\n"


def find_scope(command: Command) -> str | None:
    """Return the scope of a command's idempotency key: the user that it names, or else the id of its target.

    Returns None for a command that applies to the whole tenant.

    We use the item's id instead of its owner's name, because the owner cannot be looked up when a deletion is retried.
    """
    if isinstance(command, CreateSession):
        return command.parts[0].participants[0]
    match command.target:
        case (
            Owner(invoker=scope)
            | Conversation(invoker=scope)
            | EventOwner(user=scope)
            | MemoryTarget(memory=scope)
            | MessageTarget(message=scope)
            | ThingTarget(id=scope)
            | SessionTarget(session=scope)
            | InSpace(space=scope)
        ):
            return scope
        case _:
            return None


def scope_event_id(scope: str | None, event_id: str) -> str:
    """Add the scope's prefix to a published event's key. A long key is hashed, so that it fits into `reply_to`."""
    if scope is None:
        return event_id
    key = make_prefix(scope) + event_id
    return key if len(key) <= ID_LIMIT else proposal_id(key)


def scope_replies(scope: str | None, command: Command) -> Command:
    """Add the scope's prefix to each `reply_to` key in a command, so that it matches the question's stored key."""
    scoped = {
        index: part.model_copy(update={"reply_to": scope_event_id(scope, part.reply_to)})
        for index, part in enumerate(command.parts)
        if isinstance(part, NewMessage) and isinstance(part.reply_to, str) and parse_id(part.reply_to) is None
    }
    if not scoped:
        return command
    return command.model_copy(update={"parts": tuple(scoped.get(*pair) for pair in enumerate(command.parts))})

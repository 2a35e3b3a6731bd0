"""Detect stale idempotency keys: keys that were used over a day ago for data that is no longer stored (ADR 0075).

The idempotency window advances only when a slot receives facts, so an idle slot can remember a key indefinitely. A
command with a stale key could be either a late retry or a new write. Storing a retry could bring erased data back,
while ignoring a new write would silently lose data. The decider therefore rejects the command.

An old key is stale if any part of the original write was erased, deleted, retired or overwritten. The key of a
deletion is never stale, and neither is the key of a reply whose question is still stored.

This check needs no flag in `Rules`, because it only turns a retry into a rejection, and neither produces facts.
"""

from __future__ import annotations

from mnemolog.domain.aggregates import memory, message, policy, session
from mnemolog.domain.aggregates.retirement import RestoreMemory
from mnemolog.domain.aggregates.state import (
    Acceptance,
    Answered,
    DecisionContext,
    GroupState,
    MemoryState,
    SessionState,
    SpaceState,
    StateReader,
)
from mnemolog.domain.erasure import ranges
from mnemolog.domain.values.outcomes import Reason, Rejected
from mnemolog.domain.values.schema import Command
from mnemolog.domain.values.streams import own_id, stream

STALE_KEY = Rejected(
    Reason.KEY_REUSED,
    "this Idempotency-Key or event id was used over a day ago, for a write that has been erased or overwritten since;"
    " nothing was stored now. If this is a new write, send it with a new key or id",
)


def is_stale(reader: StateReader, context: DecisionContext, acceptance: Acceptance, command: Command) -> bool:
    """Return whether a command's key is stale. Call this only for a command that looks like a retry of `acceptance`."""
    if acceptance.time > context.at - context.rules.window_time:
        return False
    if isinstance(command, RestoreMemory):
        return memory.current(reader, acceptance.facts[0].stream, context.now) is None
    if isinstance(command, policy.SetRetention):
        return not _is_last_of_stream(reader, acceptance.facts[0])
    if command.SENDER != "agent" or _answers_stored_question(reader, context, acceptance, command):
        return False

    # Check only the first facts, which correspond to the command's parts. Deletions have no parts, so they are never
    # stale.
    return not all(
        _is_stored(reader, context, command, fact, acceptance.ordinal)
        for fact in acceptance.facts[: len(command.parts)]
    )


def _answers_stored_question(
    reader: StateReader, context: DecisionContext, acceptance: Acceptance, command: Command
) -> bool:
    """Return whether a command replies to a question that is still stored and is older than the accepted command."""
    group = acceptance.facts[0].stream
    replies = [part for part in command.parts if isinstance(part, message.NewMessage)]
    for name in {reply.question or reply.reply_to for reply in replies}:
        question = message.find_question(reader, context, group, name, None)
        if question and reader.list_facts(group, message.entry(question), 1)[0].ordinal < acceptance.ordinal:
            return True
    return False


def _is_stored(reader: StateReader, context: DecisionContext, command: Command, fact: Answered, ordinal: int) -> bool:
    """Return whether the data that a fact wrote is still readable. `ordinal` identifies the fact's acceptance."""
    state = reader.stream(fact.stream)
    if state is None or not fact.of:  # Erasing a fact sets its `of` field to 0.
        return False

    match state.body:
        case GroupState(owner=owner):
            return not ranges.is_erased(reader, owner, ordinal)
        case MemoryState(last_edit=last_edit):
            # Pinning or unpinning the memory later counts as overwriting only if the original write set the pin.
            sets_pin = any(getattr(part, "pinned", None) for part in command.parts) or last_edit < fact.version
            is_unchanged = _is_last_of_stream(reader, fact) if sets_pin else last_edit == fact.version
            return is_unchanged and memory.current(reader, fact.stream, context.now) is not None
        case SessionState(deleted=deleted, space=space):
            return not deleted and _has_space(reader, context, space) and _is_unchanged(reader, fact)
        case SpaceState(deleted=deleted):
            return not deleted and _is_unchanged(reader, fact)
        case _:
            return True


def _is_last_of_stream(reader: StateReader, fact: Answered) -> bool:
    state = reader.stream(fact.stream)
    return state is not None and state.head.version == fact.version + 1


def _has_space(reader: StateReader, context: DecisionContext, space: str) -> bool:
    state = reader.stream(stream(context.tenant, "space", space))
    return state is not None and isinstance(state.body, SpaceState) and not state.body.deleted


def _is_unchanged(reader: StateReader, fact: Answered) -> bool:
    """Return whether a fact is still in effect: it either created the space or session, or is the latest change."""
    if fact.version == 0:
        return True
    if fact.subject != own_id(fact.stream):
        token = reader.token(fact.stream, session.sequence_of(fact.subject))
        return token is not None and token.at == fact.time

    changes, is_complete = ranges.reach(reader, fact.stream, fact.subject)
    return changes[-1].version == fact.version if is_complete else _is_last_of_stream(reader, fact)

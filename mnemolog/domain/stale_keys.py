"""Stale keys: idempotency keys that are over a day old, and whose write is no longer stored (ADR 0075).

The idempotency window moves only with its slot's facts, so a quiet slot keeps keys for any time. A command with a stale
key may be a late retry or a new write. Storing it could undo an erasure, and calling it a retry could lose a write in
silence. So the decider rejects it.

1. A key is stale if any part of its write has been erased, deleted, retired or overwritten.
2. The key of a deletion never is, nor that of a reply whose question is still stored.
3. Neither a retry nor a rejection has facts, so this rule needs no flag in `Rules`.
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
    """Tell whether the key of a command is stale. The command must look like a retry of `acceptance`."""
    if acceptance.time > context.at - context.rules.window_time:
        return False
    if isinstance(command, RestoreMemory):
        return memory.current(reader, acceptance.facts[0].stream, context.now) is None
    if isinstance(command, policy.SetRetention):
        return not _is_last_of_stream(reader, acceptance.facts[0])
    if command.SENDER != "agent" or _answers_stored_question(reader, context, acceptance, command):
        return False

    # The first facts come from the parts, one each. A deletion has no parts.
    return not all(
        _is_stored(reader, context, command, fact, acceptance.ordinal)
        for fact in acceptance.facts[: len(command.parts)]
    )


def _answers_stored_question(
    reader: StateReader, context: DecisionContext, acceptance: Acceptance, command: Command
) -> bool:
    """Tell whether a command replies to a stored question to which the accepted command can have replied, too."""
    group = acceptance.facts[0].stream
    replies = [part for part in command.parts if isinstance(part, message.NewMessage)]
    for name in {reply.question or reply.reply_to for reply in replies}:
        question = message.find_question(reader, context, group, name, None)
        if question and reader.list_facts(group, message.entry(question), 1)[0].ordinal < acceptance.ordinal:
            return True
    return False


def _is_stored(reader: StateReader, context: DecisionContext, command: Command, fact: Answered, ordinal: int) -> bool:
    """Tell whether readers still get what a fact has written. `ordinal` is that of its acceptance."""
    state = reader.stream(fact.stream)
    if state is None or not fact.of:  # `of` is 0 once the fact is erased.
        return False

    match state.body:
        case GroupState(owner=owner):
            return not ranges.is_erased(reader, owner, ordinal)
        case MemoryState(last_edit=last_edit):
            # A later change of the pin alone overwrites only a write that has set the pin.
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
    """Tell whether a fact has created its space or session, or is the last change to that or to one of its events."""
    if fact.version == 0:
        return True
    if fact.subject != own_id(fact.stream):
        token = reader.token(fact.stream, session.sequence_of(fact.subject))
        return token is not None and token.at == fact.time

    changes, is_complete = ranges.reach(reader, fact.stream, fact.subject)
    return changes[-1].version == fact.version if is_complete else _is_last_of_stream(reader, fact)

"""Which messages a model has read, and which pieces have seen them.

1. A message is read in one piece at a time. It is seen by that piece, by those that had it as context, and by those in
   which it was read before. The memories of all these pieces go when the message is erased or withdrawn.
2. When memories go with a message, the other messages of their piece become unread, so that what they say can be
   learned again.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Sequence
from typing import Any

from mnemolog.domain.aggregates import memory, message
from mnemolog.domain.aggregates.message import MessageRead, Status
from mnemolog.domain.aggregates.state import DecisionContext, Draft, StateReader
from mnemolog.domain.values.schema import nonempty

PIECE_LIMIT = 100
"""The most messages of a piece."""
CONTEXT_LIMIT = 2
"""The most earlier messages that are shown with a piece."""
IMPORTED = ".i"
"""Follows the first message's id in the name of an imported piece."""
_IMPORTED_REACH_VERSIONS = 1_000
"""An import writes each reading beside its message, so those of a piece lie among other facts."""
_MAX_PIECE_MEMORIES = 1_000
"""A bound for reading the memories of a piece, well above what one can have."""
_SPARE_FACTS = 10
"""A message stays read if it has room for no more facts than these, which are kept for undos."""


def can_read(
    reader: StateReader, context: DecisionContext, group: str, messages: Sequence[str], earlier: Sequence[str]
) -> bool:
    """Tell whether the messages wait for a model, the `earlier` ones are read, and none is withdrawn or erased."""
    statuses = {identifier: _get_status(reader, identifier) for identifier in (*messages, *earlier)}
    return (
        all(message.changeable(reader, context, identifier) == group for identifier in statuses)
        and not any(status.withdrawn for status in statuses.values())
        and all(statuses[identifier].partly or not statuses[identifier].piece for identifier in messages)
        and all(statuses[identifier].piece for identifier in earlier)
    )


def name_piece(reader: StateReader, group: str, first: str) -> str:
    """Return the id of a piece's first message; with the version of its group if that message was read before."""
    stream_state = reader.stream(group)
    return f"{first}.{stream_state.head.version}" if stream_state and _get_status(reader, first).seen_by else first


def get_first_message(piece: str) -> str:
    """Return the id of the message after which a piece is named."""
    return piece.partition(".")[0]


def mark_read(reader: StateReader, group: str, identifier: str, **outcome: Any) -> Draft:
    """Return the fact with a message's new reading. It names again the pieces that have seen the message."""
    earlier = [*_get_status(reader, identifier).seen_by]
    seen_by = earlier and [*earlier, *filter(None, [outcome.get("piece")])]
    return Draft(group, message.entry(identifier), MessageRead(**outcome, **nonempty(seen_by=seen_by)))


def mark_seen(reader: StateReader, group: str, identifier: str, piece: str) -> Draft:
    """Return the fact that a message, which stays read as it was, was the context of a piece."""
    status = _get_status(reader, identifier)
    payload = MessageRead(piece=status.piece, seen_by=[*status.seen_by, piece], **nonempty(partly=status.partly))
    return Draft(group, message.entry(identifier), payload)


def find_learned(reader: StateReader, pieces: Iterable[str]) -> list[str]:
    """Return the streams of the memories of these pieces."""
    return [
        row.stream
        for piece in pieces
        for row in reader.list_owned(memory.piece_mark(reader, piece), _MAX_PIECE_MEMORIES)
    ]


def unread_after_erasure(reader: StateReader, context: DecisionContext, group: str, erased: str) -> list[Draft]:
    """Return the facts that make the messages unread whose memories are erased with this one."""
    return _unread_others(reader, context, group, {erased}, {"removed"}, lambda _: True)


def unread_after_withdrawal(
    reader: StateReader, context: DecisionContext, group: str, withdrawn: Collection[str]
) -> list[Draft]:
    """Return the facts that make the messages unread whose memories are undone with these."""
    return _unread_others(reader, context, group, withdrawn, {"removed", "undone"}, lambda status: not status.withdrawn)


def _unread_others(
    reader: StateReader,
    context: DecisionContext,
    group: str,
    lost_messages: Collection[str],
    final_reasons: Collection[str],
    is_eligible: Callable[[Status], bool],
) -> list[Draft]:
    """A memory that was retired for a reason in `final_reasons` is not to be learned again."""
    if not context.rules.relearning:
        return []
    pieces = {
        piece: seen_version
        for identifier in lost_messages
        for piece, seen_version in _get_status(reader, identifier).seen_by.items()
    }
    drafts = []
    for piece, version in pieces.items():
        memories = (memory.live(reader, name) for name in find_learned(reader, [piece]))
        if any(state and state.retired not in final_reasons for state in memories):
            drafts += [
                mark_read(reader, group, identifier, unread=True)
                for identifier in _find_messages(reader, group, piece, version)
                if identifier not in lost_messages
                and is_eligible(_get_status(reader, identifier))
                and _has_room(reader, group, identifier)
            ]
    return drafts


def _find_messages(reader: StateReader, group: str, piece: str, version: int) -> list[str]:
    """Return the messages that are read in a piece. One command has written its facts, so they lie around `version`."""
    reach = _IMPORTED_REACH_VERSIONS if IMPORTED in piece else PIECE_LIMIT + CONTEXT_LIMIT
    nearby_facts = reader.written_versions(group, range(max(0, version - reach), version + reach))
    ids = dict.fromkeys(message.message_of(fact.subject) for fact in sorted(nearby_facts))
    return [identifier for identifier in ids if _get_status(reader, identifier).piece == piece]


def _has_room(reader: StateReader, group: str, identifier: str) -> bool:
    facts = reader.list_facts(group, message.entry(identifier), message.FACT_LIMIT)
    return len(facts) < message.FACT_LIMIT - _SPARE_FACTS


def _get_status(reader: StateReader, identifier: str) -> Status:
    return message.read_status(reader, message.entry(identifier)) or Status()

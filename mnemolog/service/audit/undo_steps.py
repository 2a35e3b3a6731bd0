"""Describe a change that an undo has made, in the same way for memories, messages and events.

The log has no fact for an undo as a whole. Readers find its changes by the id that each of them carries.
"""

from __future__ import annotations

from collections.abc import Sequence

from mnemolog.domain.aggregates.memory import MemoryRestored, MemoryRetired, MemoryUpdated
from mnemolog.domain.aggregates.message import MessageReinstated, MessageWithdrawn
from mnemolog.domain.aggregates.session import EventWithdrawn
from mnemolog.domain.aggregates.undo import is_abandonment
from mnemolog.domain.ports.storage import Row
from mnemolog.domain.values.schema import Payload
from mnemolog.service.audit.feed_entry import FeedUndo

EVENT_KINDS = frozenset({"event-withdrawn", "event-reinstated"})
"""The values of the `what` filter that select an undo's changes to events, which the log calls `event-updated`."""


def describe_undo_step(payload: Payload | None, rows: Sequence[Row]) -> FeedUndo | None:
    """Describe the change that an undo made in this fact, or return None if the fact is not part of an undo.

    `rows` are the current view rows of the fact's item.
    """
    match payload:
        case EventWithdrawn(undo=undo, withdrawn=is_withdrawn):
            step = FeedUndo(id=undo, item="event", action="withdrawn" if is_withdrawn else "reinstated")
            # The type is missing if a repair has lost the fact that added the event.
            if event_type := rows[-1].get("type"):
                step["type"] = event_type
        case MessageWithdrawn(undo=undo):
            step = FeedUndo(id=undo, item="message", action="withdrawn")
        case MessageReinstated(undo=undo):
            step = FeedUndo(id=undo, item="message", action="reinstated")
        case MemoryUpdated(undo=str() as undo):
            step = FeedUndo(id=undo, item="memory", action="updated")
        case MemoryRetired(undo=str() as undo):
            step = FeedUndo(id=undo, item="memory", action="retired")
        case MemoryRestored(undo=str() as undo):
            step = FeedUndo(id=undo, item="memory", action="restored")
        case _:
            return None
    if is_abandonment(undo):
        step["edit"] = True
    return step

"""Probes are commands that ask the sequencer whether a command id has been used, without changing anything.

A probe is sent with the id in question and targets a message dated 1970, which cannot exist, so the probe is always
rejected. If the id is in the idempotency window, the reason is `key-reused`, and `existing` identifies the first
message that the earlier command stored. A rejected command does not use up its id.
"""

from __future__ import annotations

from mnemolog.domain.aggregates.message import DeleteMessage
from mnemolog.domain.aggregates.undo import SetWithdrawn, Undo, UndoTarget
from mnemolog.domain.values.ids import make_id, parse_id, time_in
from mnemolog.domain.values.schema import Command

_NO_MESSAGE = make_id(0, 0, b"", 0)


def make_probe(agent: str, invoker: str) -> Undo:
    """Return a probe for this agent and user. `Undo` is used because it specifies both an owner and a message."""
    target = UndoTarget(agent=agent, invoker=invoker, undo=_NO_MESSAGE)
    return Undo(target=target, parts=(SetWithdrawn(message=_NO_MESSAGE, withdrawn=True),))


def is_probe(command: Command) -> bool:
    """Return whether a command is a probe, which only asks whether its command id has been used.

    In logs from 0.6.0 and earlier, probes have the type `DeleteMessage`.
    """
    if isinstance(command, DeleteMessage):
        identifier = parse_id(command.target.message)
        return identifier is not None and time_in(identifier) == 0
    return isinstance(command, Undo) and command.target.undo == _NO_MESSAGE

"""Probes: commands that ask the sequencer about an earlier command, and are always rejected.

A probe names a message from 1970, and is sent under the other command's id. If that id is in the idempotency window,
the rejection is `key-reused`, and `existing` names the command's first message. A rejection spends no id.
"""

from __future__ import annotations

from mnemolog.domain.aggregates.message import DeleteMessage
from mnemolog.domain.aggregates.undo import SetWithdrawn, Undo, UndoTarget
from mnemolog.domain.values.ids import make_id, parse_id, time_in
from mnemolog.domain.values.schema import Command

_NO_MESSAGE = make_id(0, 0, b"", 0)


def make_probe(agent: str, invoker: str) -> Undo:
    """Return a probe for a command about this owner. It is an undo, because that names both an owner and a message."""
    target = UndoTarget(agent=agent, invoker=invoker, undo=_NO_MESSAGE)
    return Undo(target=target, parts=(SetWithdrawn(message=_NO_MESSAGE, withdrawn=True),))


def is_probe(command: Command) -> bool:
    """Tell whether a command is a probe. Gateways up to 0.6.0 send a deletion, which names no owner."""
    if isinstance(command, DeleteMessage):
        identifier = parse_id(command.target.message)
        return identifier is not None and time_in(identifier) == 0
    return isinstance(command, Undo) and command.target.undo == _NO_MESSAGE

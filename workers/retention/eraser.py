"""Finish erasures that were too large for one command.

The sequencer's state lists the streams with unfinished erasures in `state.erasing`. In each round, the eraser
proposes one `EraseRange` command per stream, until an `Erased` fact with `ended` closes the stream. The sequencer
decides these commands in between users' commands. The list is derived from facts, so erasures resume after a crash.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Literal

from mnemolog.domain.aggregates.space import hash_space
from mnemolog.domain.aggregates.state import OwnerState, SpaceState
from mnemolog.domain.codec import Encode, Envelope, encode_command
from mnemolog.domain.erasure.ranges import EraseRange, EraseTarget
from mnemolog.domain.idempotency import WORKERS
from mnemolog.domain.values.ids import proposal_id, slot_in
from mnemolog.domain.values.records import CommandRecord
from mnemolog.domain.values.streams import kind_of, own_id, tenant_of
from mnemolog.workers.sequencer.state import State

ACTOR = f"{WORKERS}eraser"
_ERASURES_AT_ONCE = 20
FACTS_PER_ROUND = 100
"""The total number of facts to erase per round. It is small because a user's write may have to wait for a round."""


def proposals(
    state: State, entropy: Callable[[int], bytes], encode: Encode = encode_command, facts: int = FACTS_PER_ROUND
) -> Sequence[CommandRecord]:
    """Return an `EraseRange` command for each of up to 20 streams with unfinished erasures.

    The budget of `facts` is divided among the commands, with at least one fact each.
    """
    waiting = sorted(state.erasing)[:_ERASURES_AT_ONCE]
    limit = max(1, facts // max(1, len(waiting)))
    return [encode(_make_proposal(state, name, limit, entropy(32))) for name in waiting]


def _make_proposal(state: State, name: str, limit: int, secret: bytes) -> Envelope:
    identifier = own_id(name)
    lowest = state.list_facts(name, None, 1)
    owned = state.list_owned(_get_owner_hash(state, name), 1)

    # Derive the command id from the next fact to erase, so that a retry reuses the id but each new step gets its own.
    first = (lowest[0].version if lowest else -1, owned[0].ordinal if owned else -1)

    command = EraseRange(target=EraseTarget(kind=_classify_stream(name), id=identifier, limit=limit))
    return Envelope(
        proposal_id("erase-range", name, *(str(number) for number in first)),
        tenant_of(name),
        ACTOR,
        slot_in(identifier),
        secret,
        command,
    )


def _classify_stream(name: str) -> Literal["memory", "session", "contents", "owner"]:
    match kind_of(name):
        case "session" | "owner" as kind:
            return kind
        case "space":
            return "contents"
        case _:
            return "memory"


def _get_owner_hash(state: State, name: str) -> bytes:
    """Return the hash under which a space's sessions or an owner's data are indexed. Other streams return b""."""
    stream = state.stream(name)
    if stream and isinstance(stream.body, SpaceState):
        return hash_space(state, own_id(name))
    return stream.body.owner if stream and isinstance(stream.body, OwnerState) else b""

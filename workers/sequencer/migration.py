"""Complete the snapshot of an earlier release with what that release did not fold.

- Up to 0.5.0: the undo of each withdrawn message.
- Up to 0.6.0: the messages that each learned memory cites, and whether a caller has reworded it.

This reads the facts that the snapshot has folded, but decodes only three types, so it is far quicker than a replay.
"""

from __future__ import annotations

import logging

from mnemolog.domain.aggregates.memory import MemoryAdded, MemoryUpdated, apply_change
from mnemolog.domain.aggregates.message import MessageWithdrawn, hash_undo, read_status
from mnemolog.domain.aggregates.state import Delta, MemoryState
from mnemolog.domain.codec import decode_fact
from mnemolog.domain.ports.storage import Log
from mnemolog.domain.values.fact import Fact
from mnemolog.workers.sequencer.state import INCOMPLETE, State, empty_delta

_log = logging.getLogger("mnemolog.workers.sequencer.replay")
_TYPES = frozenset({MessageWithdrawn.TYPE, MemoryAdded.TYPE, MemoryUpdated.TYPE})
_PAGE_FACTS = 1_000
_SAVE_EVERY = 5_000


async def complete_state(log: Log, partition: int, state: State) -> None:
    """Add what a migrated state lacks. It is idempotent, and `INCOMPLETE` goes last, so it may be interrupted."""
    _log.info("partition %d: migrating the snapshot to the current format", partition)
    offset = 0
    while offset < state.offset and (records := await log.facts(partition, offset, _PAGE_FACTS)):
        for record in records:
            if record.value is not None and record.headers.get("ce_type") in _TYPES and record.offset < state.offset:
                state.apply(_fold_missing(state, decode_fact(record, linked=False)))
        if state.unsaved > _SAVE_EVERY:
            state.save()
        offset = records[-1].offset + 1

    delta = empty_delta()
    delta.keys[INCOMPLETE] = None
    state.apply(delta)
    state.save()


def _fold_missing(state: State, fact: Fact) -> Delta:
    """Return the changes of a fact that an earlier release has left out."""
    delta = empty_delta()
    if isinstance(fact.payload, MessageWithdrawn):
        # The state is newer than this fact, and the message may have been reinstated or erased since.
        status = read_status(state, fact.subject)
        if status and status.withdrawn:
            delta.keys[hash_undo(state, fact.subject)] = fact.payload.undo
        return delta

    stream = state.stream(fact.stream)
    # Only learned memories have a lineage.
    if stream is None or not isinstance(stream.body, MemoryState) or not stream.body.lineage:
        return delta

    if isinstance(fact.payload, MemoryAdded) and fact.payload.learned:
        body = stream.body._replace(cites=tuple(fact.payload.learned.cites), reworded=False)
    else:
        body = stream.body._replace(reworded=apply_change(stream.body, fact.payload).reworded)
    delta.streams[fact.stream] = stream._replace(body=body)
    return delta

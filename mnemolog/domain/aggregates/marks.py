"""Look up how many sequence ids a session name has used, or how many versions a memory key has used.

This count is called the name's *mark*. See `numbering.py` for how it is maintained.
"""

from __future__ import annotations

from mnemolog.domain.aggregates.state import DecisionContext, SessionState, StateReader


def hash_mark(reader: StateReader, slot: int, fingerprint: str) -> bytes:
    """Return the state key that counts the sequence ids of a session name, or the versions of a memory key."""
    return reader.hash("mark", str(slot), fingerprint)


def read_mark(reader: StateReader, slot: int, fingerprint: str) -> int:
    """Return how many sequence ids or versions the session name or memory key with this fingerprint has used."""
    return int(reader.key(hash_mark(reader, slot, fingerprint)) or 0)


def find_next_sequence(reader: StateReader, context: DecisionContext, state: SessionState) -> int:
    """Return the sequence id of the next event that is appended to a session.

    This is usually `state.next`. But a session that was deleted, and then imported from an older export, lacks its last
    events. Their ids are skipped, because a reader who has seen them would miss new events with the same ids.
    """
    if state.fingerprint and context.rules.imported_numbers:
        return max(state.next, read_mark(reader, context.slot, state.fingerprint))
    return state.next

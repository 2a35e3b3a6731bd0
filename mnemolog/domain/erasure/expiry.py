"""Expiry marks tell what has aged out from what somebody had erased. Only the latter withdraws late replies (ADR 0075).

An erasure for age says `expired`, and the fold marks each of its ids. Erasures are never compacted away, so a replay
finds the same marks.
"""

from __future__ import annotations

from mnemolog.domain.aggregates.memory import MemoryDeleted, MemoryErased
from mnemolog.domain.aggregates.message import MessageErased, message_of
from mnemolog.domain.aggregates.state import Decision, DecisionContext, Delta, Draft, StateReader
from mnemolog.domain.values.fact import Fact
from mnemolog.domain.values.outcomes import Rejected

_Removal = MemoryDeleted | MemoryErased | MessageErased


def mark_expired(context: DecisionContext, decision: Decision) -> Decision:
    """Return a decision whose erasures say that they are for age."""
    if isinstance(decision, Rejected) or not context.rules.marked_expiry:
        return decision
    return [
        Draft(draft.stream, draft.subject, draft.payload.model_copy(update={"expired": True}))
        if isinstance(draft.payload, _Removal)
        else draft
        for draft in decision
    ]


def index_expired(reader: StateReader, fact: Fact, delta: Delta) -> None:
    """Mark the ids that a fact removes for their age."""
    removal = fact.payload
    if "expired" not in removal.model_fields_set:  # Every fact comes here, and this is far cheaper than `isinstance`.
        return

    ids = [message_of(took.subject) for took in removal.took] if isinstance(removal, MessageErased) else [fact.subject]
    for identifier in ids:
        delta.keys[hash_expired(reader, fact.tenant, identifier)] = ""


def has_expired(reader: StateReader, tenant: str, identifier: str) -> bool:
    """Tell whether a memory or message is gone for its age."""
    return reader.key(hash_expired(reader, tenant, identifier)) is not None


def hash_expired(reader: StateReader, tenant: str, identifier: str) -> bytes:
    """Return the hash under which the state marks an expired id."""
    return reader.hash("expired", tenant, identifier)

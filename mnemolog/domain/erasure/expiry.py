"""Distinguish data that expired from data that was erased on request (ADR 0075).

A reply that arrives late is withdrawn if it relied on data that was erased on request, but not if the data merely
expired. To record the difference, the erasure fact has the field `expired`, and the fold stores a mark for each
expired id. `Erased` facts stay in the log forever, so a replay rebuilds the same marks.
"""

from __future__ import annotations

from typing import Literal

from mnemolog.domain.aggregates.memory import MemoryDeleted, MemoryErased
from mnemolog.domain.aggregates.message import MessageErased, message_of
from mnemolog.domain.aggregates.state import Decision, DecisionContext, Delta, Draft, StateReader
from mnemolog.domain.values.fact import Fact
from mnemolog.domain.values.outcomes import Rejected

_Removal = MemoryDeleted | MemoryErased | MessageErased


def mark_expired(context: DecisionContext, decision: Decision) -> Decision:
    """Set `expired` on every draft in a decision that removes a memory or message."""
    return decision if isinstance(decision, Rejected) else [mark_draft(context, draft) for draft in decision]


def mark_draft(context: DecisionContext, draft: Draft) -> Draft:
    """Set `expired` on a draft if it removes a memory or message."""
    return mark_removal(draft, "expired") if context.rules.marked_expiry else draft


def mark_removal(draft: Draft, flag: Literal["expired", "keeps_searches"]) -> Draft:
    """Set a flag on a draft fact if that fact removes a memory or message. Other drafts are returned unchanged."""
    if isinstance(draft.payload, _Removal):
        return Draft(draft.stream, draft.subject, draft.payload.model_copy(update={flag: True}))
    return draft


def index_expired(reader: StateReader, fact: Fact, delta: Delta) -> None:
    """Record the ids of the memories or messages that this fact removes because they expired."""
    removal = fact.payload
    if "expired" not in removal.model_fields_set:  # Avoid `isinstance`, which is too slow to run for every fact.
        return

    ids = [message_of(took.subject) for took in removal.took] if isinstance(removal, MessageErased) else [fact.subject]
    for identifier in ids:
        delta.keys[hash_expired(reader, fact.tenant, identifier)] = ""


def has_expired(reader: StateReader, tenant: str, identifier: str) -> bool:
    """Return whether a memory or message was removed because it expired."""
    return reader.key(hash_expired(reader, tenant, identifier)) is not None


def hash_expired(reader: StateReader, tenant: str, identifier: str) -> bytes:
    """Return the state key that marks an id as expired."""
    return reader.hash("expired", tenant, identifier)

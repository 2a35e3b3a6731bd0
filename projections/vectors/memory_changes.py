"""Extract the changes that affect the vector index from fact records."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from mnemolog.domain.aggregates.memory import MemoryAdded, MemoryDeleted, MemoryErased, MemoryUpdated
from mnemolog.domain.aggregates.message import MessageErased, message_of
from mnemolog.domain.codec import decode_fact
from mnemolog.domain.ports.storage import (
    Scope,
)
from mnemolog.domain.values.fact import Fact
from mnemolog.domain.values.records import CONTROL_KEY, FactRecord
from mnemolog.domain.values.streams import own_id


class ChangedText(NamedTuple):
    """A memory's new text. Update facts do not include the owner."""

    tenant: str
    version: int
    text: str


class ScopedText(NamedTuple):
    """A memory's text together with its owner, ready to be embedded."""

    id: str
    version: int
    scope: Scope
    text: str


def is_about_memory(record: FactRecord) -> bool:
    """Return whether a record belongs to a memory, without decoding the record."""
    return "/memory/" in record.key


def changes(records: Sequence[FactRecord]) -> tuple[dict[str, ChangedText], set[str]]:
    """Return the texts to embed by id, and the ids of removed memories and messages."""
    texts: dict[str, ChangedText] = {}
    removed_ids: set[str] = set()
    for record in records:
        if record.key == CONTROL_KEY or record.value is None:
            continue
        if "/memory/" not in record.headers["stream"] and record.headers["ce_type"] != MessageErased.TYPE:
            continue

        fact = decode_fact(record, linked=False)
        identifier = own_id(fact.stream)
        text = _extract_text(fact)
        if text is not None:
            texts[identifier] = ChangedText(fact.tenant, fact.version, text)
        elif isinstance(fact.payload, MemoryDeleted | MemoryErased):
            texts.pop(identifier, None)
            removed_ids.add(identifier)
        elif isinstance(fact.payload, MessageErased):
            removed_ids.update(
                message_of(erased.subject) for erased in fact.payload.took if erased.subject.startswith("message/")
            )
    return texts, removed_ids


def _extract_text(fact: Fact) -> str | None:
    match fact.payload:
        case MemoryAdded(content=content):
            return content
        case MemoryUpdated() as change if "content" in change.model_fields_set:
            return change.content
        case _:
            return None

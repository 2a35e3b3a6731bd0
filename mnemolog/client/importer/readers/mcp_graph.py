"""Read the MCP reference server's `memory.jsonl`, which contains entities, observations and relations.

For example:

    {"type": "entity", "name": "Ann", "entityType": "person", "observations": ["Likes tea"]}
    {"type": "relation", "from": "Ann", "to": "Acme", "relationType": "works_at"}
"""

from __future__ import annotations

from collections.abc import Iterator

from mnemolog.client.importer.fields import (
    Fields,
    Source,
    as_dict,
    as_list,
    extract_text,
    find_name,
    hash_text,
)
from mnemolog.client.importer.items import ExportedMemory, Item


def accepts(record: Fields) -> bool:
    """Return whether a record is an entity, a relation, or a whole graph."""
    return "entityType" in record or "relationType" in record or record.keys() == {"entities", "relations"}


def read(record: Fields, source: Source) -> Iterator[Item]:
    """Yield a memory for each observation and each relation."""
    for part in (*as_list(record.get("entities")), *as_list(record.get("relations"))):
        yield from read(as_dict(part), source)
    if relation := find_name(record, "relationType"):
        text = f"{find_name(record, 'from')} {relation.replace('_', ' ')} {find_name(record, 'to')}"
        yield ExportedMemory(f"mcp/{hash_text(text)}", text, metadata={"relation": relation})
    elif name := find_name(record, "name"):
        kind = find_name(record, "entityType")
        for observation in as_list(record.get("observations")) or [kind]:
            text = f"{name}: {extract_text(observation)}"
            yield ExportedMemory(f"mcp/{hash_text(text)}", text, metadata={"entity": name, "entity_type": kind})

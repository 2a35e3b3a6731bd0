"""Retire the stored memories that a newer export has retracted.

A memory's history usually includes its retirement. It does not if the memory was erased at the source, or was pinned or
tagged at the destination. Such memories are found through the request to forget, or the verdict on their message.
"""

from __future__ import annotations

from collections.abc import Iterable

from mnemolog.domain.copies.export_format import ExportedMemory, ExportedMessage
from mnemolog.domain.ports.queries import MemoryRow, date_memory, make_state
from mnemolog.domain.values.times import from_text
from mnemolog.service.imports.ids import get_fingerprint


def select_retracted(new: ExportedMemory, stored: Iterable[MemoryRow]) -> list[MemoryRow]:
    """If a new memory is a retraction, return the earlier memories that it retracts and that are still current."""
    if new.learned is None or new.learned.kind != "retraction" or new.retired == "undone":
        return []

    lineages = {get_fingerprint(name) for name in (new.learned.lineage, *new.learned.joins)}
    members = [row for row in filter(_is_retractable, stored) if get_fingerprint(row["learned"]["lineage"]) in lineages]
    earlier = [row for row in members if date_memory(row) <= from_text(new.created)]
    return [row for row in earlier if row["agent"] == new.agent and not make_state(row).is_retraction]


def select_lost(message: ExportedMessage, learned: Iterable[MemoryRow]) -> list[MemoryRow]:
    """Return the current memories that cite a forgotten or outdated message, and that the source no longer has."""
    remaining = set(map(get_fingerprint, message.cited_by))
    citing = [row for row in learned if get_fingerprint(message.id) in map(get_fingerprint, row["learned"]["cites"])]
    return [row for row in citing if _is_retractable(row) and get_fingerprint(row["id"]) not in remaining]


def _is_retractable(row: MemoryRow) -> bool:
    state = make_state(row)
    return "learned" in row and not state.retired and (state.is_tagged_fact or not (state.edited or state.kept))

"""Show a fact once, although learning has stored it in other words for other metadata (`learning/copies.py`)."""

from __future__ import annotations

from collections.abc import Sequence

from mnemolog.domain.chat.bookkeeping import REPEATS, hash_text
from mnemolog.domain.chat.transcript import read_metadata
from mnemolog.domain.ports.queries import MemoryRow, is_edited


def find_covered(memories: Sequence[MemoryRow]) -> set[str]:
    """Return the ids of the memories that say nothing beyond another one of these."""
    marks = {row["id"]: mark for row in memories if (mark := _read_mark(row))}
    if not marks:
        return set()

    hashes = {row["id"]: hash_text(row["content"]) for row in memories}
    shown = set(hashes.values())
    # Start with the newest. Only a text that is still shown can cover another, so two never hide each other.
    for row in sorted(memories, key=lambda row: -row["created"]):
        own, mark = hashes[row["id"]], marks.get(row["id"], {})
        if shown.intersection(mark.get("within", ())) - {own}:
            shown.discard(own)
        elif own in shown:
            shown -= set(mark.get("covers", ())) - {own}
    return {identifier for identifier, digest in hashes.items() if digest not in shown}


def _read_mark(row: MemoryRow) -> dict[str, list[str]]:
    """Return a memory's mark, unless a caller may have changed its text or the mark."""
    mark = read_metadata(row, REPEATS) if "learned" in row and not is_edited(row) else None
    if not isinstance(mark, dict):
        return {}
    return {name: [*map(str, hashes)] for name, hashes in mark.items() if isinstance(hashes, list)}

"""Show a fact only once, even if it is stored in several wordings.

Learning keeps a separate memory when a fact is repeated with different metadata (see `learning/copies.py`).
"""

from __future__ import annotations

from collections.abc import Sequence

from mnemolog.domain.chat.bookkeeping import REPEATS, hash_text
from mnemolog.domain.chat.transcript import read_metadata
from mnemolog.domain.ports.queries import MemoryRow, is_edited


def find_covered(memories: Sequence[MemoryRow]) -> set[str]:
    """Return the ids of the memories that are redundant, because another of these memories says at least as much."""
    marks = {row["id"]: mark for row in memories if (mark := _read_mark(row))}
    if not marks:
        return set()

    hashes = {row["id"]: hash_text(row["content"]) for row in memories}
    shown = set(hashes.values())
    # Go from newest to oldest. A text can only be hidden by one that is still shown, so two texts never hide each
    # other.
    for row in sorted(memories, key=lambda row: -row["created"]):
        own, mark = hashes[row["id"]], marks.get(row["id"], {})
        if shown.intersection(mark.get("within", ())) - {own}:
            shown.discard(own)
        elif own in shown:
            shown -= set(mark.get("covers", ())) - {own}
    return {identifier for identifier, digest in hashes.items() if digest not in shown}


def _read_mark(row: MemoryRow) -> dict[str, list[str]]:
    """Return the hashes of the other wordings that were recorded when a memory was learned.

    The result is empty if a caller wrote or edited the memory, since its text or metadata may no longer be as learned.
    """
    mark = read_metadata(row, REPEATS) if "learned" in row and not is_edited(row) else None
    if not isinstance(mark, dict):
        return {}
    return {name: [*map(str, hashes)] for name, hashes in mark.items() if isinstance(hashes, list)}

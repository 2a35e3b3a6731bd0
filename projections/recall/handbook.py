"""What recall knows of a shared memory that was imported from a page of a handbook."""

from __future__ import annotations

import json
from typing import Any

from mnemolog.domain.ports.queries import MemoryRow

_MOST_HEADING_CHARACTERS = 300


def find_headings(row: MemoryRow) -> str:
    """Return the headings with which a memory's text begins, such as "Travel / Hotels: ", or ""."""
    section = _read_metadata(row).get("section")
    if not isinstance(section, str):
        return ""
    before, heading, _ = row["content"][:_MOST_HEADING_CHARACTERS].partition(f"{section}: ")
    return before + heading if heading else ""


def _read_metadata(row: MemoryRow) -> dict[str, Any]:
    return json.loads(row["metadata"] or "null") or {}

"""Find the memories and messages in a tool's result, such as search hits.

They are recognized by their JSON fields, regardless of which client fetched them.
"""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from contextlib import suppress
from typing import Any

_ID = re.compile("[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}")
_MOST_HITS = 100
"""A message's `given` list cannot be longer than this."""
_VERSIONS = range(1, 1 << 31)


def find_hits(result: str) -> list[dict[str, Any]]:
    """Extract the memories and messages from a tool result, up to a limit. Each one includes its `version`."""
    hits: dict[str, dict[str, Any]] = {}

    def collect_hit(fields: dict[str, Any]) -> None:
        hit = {"version": 1, **fields}  # Messages have no version.
        if len(hits) < _MOST_HITS and _is_hit(hit):
            hits[hit["id"]] = hit

    if '"agent"' in result:
        with suppress(ValueError, RecursionError):  # Keep the complete hits from a truncated result.
            json.loads(result, object_hook=collect_hit)
    return [*hits.values()]


def find_ids(result: str) -> set[str]:
    """Return everything that could be a hit's id, in a result of any format."""
    return set(_ID.findall(result))


def _is_hit(fields: Mapping[str, Any]) -> bool:
    match fields:
        case {"id": str(identifier), "version": version, "text": str(), "user": str(), "agent": str()}:
            is_valid = bool(_ID.fullmatch(identifier)) and type(version) is int and version in _VERSIONS
            return is_valid and not fields.get("withdrawn")
        case _:
            return False

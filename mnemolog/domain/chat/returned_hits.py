"""Find the memories and messages that a tool has returned, such as the hits of a search.

They are recognized by their fields in the result's JSON, so it makes no difference which client has fetched them.
"""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from contextlib import suppress
from typing import Any

_ID = re.compile("[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}")
"""A UUID, as mnemolog writes its ids."""
_MOST_HITS = 100
"""As many as a message's `given` holds."""
_VERSIONS = range(1, 1 << 31)


def find_hits(result: str) -> list[dict[str, Any]]:
    """Return the fields of the first hits in a result's text, each with its `version`."""
    hits: dict[str, dict[str, Any]] = {}

    def collect_hit(fields: dict[str, Any]) -> None:
        hit = {"version": 1, **fields}  # A message has none.
        if len(hits) < _MOST_HITS and _is_hit(hit):
            hits[hit["id"]] = hit

    if '"agent"' in result:
        with suppress(ValueError, RecursionError):  # A result that was cut has whole hits up to the cut.
            json.loads(result, object_hook=collect_hit)
    return [*hits.values()]


def find_ids(result: str) -> set[str]:
    """Return all that may be the id of a hit, in a result of any format."""
    return set(_ID.findall(result))


def _is_hit(fields: Mapping[str, Any]) -> bool:
    match fields:
        case {"id": str(identifier), "version": version, "text": str(), "user": str(), "agent": str()}:
            is_valid = bool(_ID.fullmatch(identifier)) and type(version) is int and version in _VERSIONS
            return is_valid and not fields.get("withdrawn")
        case _:
            return False

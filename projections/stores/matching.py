"""Evaluate `Match` conditions on rows, consistently across all stores.

A store can first search the raw JSON for the result of `trace`, which rules out most rows without parsing. `fits` makes
the final check.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from mnemolog.domain.integrity import canonical_json
from mnemolog.domain.ports.storage import Match, Row
from mnemolog.domain.values.conditions import Condition
from mnemolog.projections.prefilter import list_required_texts

_METADATA = "metadata"


def fits(row: Row, matches: Sequence[Match]) -> bool:
    """Return whether a row meets all conditions. Fields that are not strings never match."""
    return all(_meets_match(row, match) for match in matches)


def _meets_match(row: Row, match: Match) -> bool:
    if match.condition is not None:
        return match.condition.holds(read_metadata(row))
    value = row.get(match.field)
    if not isinstance(value, str):
        return False
    return value == match.text if match.how == "equals" else match.text in value


def read_metadata(row: Mapping[str, Any]) -> Mapping[str, Any] | None:
    """Parse the metadata of a memory or message row, or return None if it has none."""
    text = row.get(_METADATA)
    metadata: Mapping[str, Any] | None = None if text is None else canonical_json.reread(text)
    return metadata


def trace(match: Match) -> str:
    """Return a substring that appears in the compact JSON of every matching row, and possibly in other rows.

    JSON escapes characters individually, so substrings remain substrings after escaping.
    """
    json_text = canonical_json.text(match.text)
    return json_text if match.how == "equals" else json_text[1:-1]


def build_matches(condition: Condition | None) -> tuple[Match, ...]:
    """Build the filters for a metadata condition, starting with those that need no JSON parsing."""
    if condition is None or not condition.tests:
        return ()
    return (
        *(Match(_METADATA, part) for part in list_required_texts(condition)),
        Match(_METADATA, "", condition=condition),
    )

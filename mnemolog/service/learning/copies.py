"""Keep a repeated fact as a separate memory if its metadata differs, so that each filter still finds it.

A *copy* is a memory that repeats another one, and has the same metadata keys but other values. We cannot tell a project
from a request id, so the number of copies is limited. Contexts show only one of them (`recall/copies.py`).
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from mnemolog.domain.chat.bookkeeping import REPEATS, drop_marks, hash_text
from mnemolog.domain.integrity.canonical_json import canonical
from mnemolog.domain.values.conditions import COMBINED, UNCOPIED
from mnemolog.domain.values.schema import Json, nonempty
from mnemolog.service.learning.links import Match

MOST_COPIES = 10
"""This is low enough for one correction to retire all copies (`TWIN_LIMIT`)."""
_MOST_WORDINGS = 5
"""A model must see every wording of a fact when it is corrected (`SHORTLIST`)."""


@dataclass(frozen=True, slots=True)
class Repeated:
    """A memory or an earlier sentence that a new sentence repeats."""

    match: Match
    text: str
    metadata: Json


def count_differences(first: Json, second: Json) -> int:
    """Return the number of keys in which a filter could tell two memories apart."""
    keys = drop_marks(first | second).keys() | {COMBINED, UNCOPIED}
    return sum(canonical(first.get(key)) != canonical(second.get(key)) for key in keys)


def select_replaced(copies: Sequence[Repeated], metadata: Json) -> list[Repeated]:
    """Return the copies that a sentence with this metadata may replace.

    These are the ones with the same values. If there are none and the limit is reached, it is the one that is most
    like another, so that many requests in one project don't displace the only copy in another project.
    """
    if same := [copy for copy in copies if not count_differences(copy.metadata, metadata)]:
        return same
    if len(copies) < MOST_COPIES and len({copy.text for copy in copies}) < _MOST_WORDINGS:
        return []

    def measure_distance(copy: Repeated) -> int:
        others = [metadata, *(other.metadata for other in copies if other is not copy)]
        return min(count_differences(copy.metadata, other) for other in others)

    return [min(copies, key=measure_distance)]


def mark_rewordings(copies: Sequence[Repeated]) -> Json:
    """Return the metadata that tells contexts which other wordings a new memory covers, or is covered by."""
    covers = {hash_text(copy.text) for copy in copies if copy.match.relation == "repeats"}
    within = {hash_text(copy.text) for copy in copies if copy.match.relation == "says less"}
    return nonempty(**{REPEATS: nonempty(covers=sorted(covers), within=sorted(within))})

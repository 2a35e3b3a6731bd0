"""Keep a repeated fact as a separate memory if its metadata differs, so that each filter still finds it.

A *copy* is a memory that repeats another one, and has the same metadata keys but other values. The number of copies is
limited, because we cannot tell a key with few values, such as a project, from one that changes every time, such as a
request id. Contexts show only one copy (`recall/copies.py`).
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from mnemolog.domain.chat.bookkeeping import REPEATS, drop_marks, hash_text
from mnemolog.domain.integrity.canonical_json import canonical
from mnemolog.domain.values.conditions import COMBINED
from mnemolog.domain.values.extra_keys import UNCOPIED
from mnemolog.domain.values.schema import Json, nonempty
from mnemolog.service.learning.links import Match

MOST_COPIES = 10
"""The maximum number of stored copies of a fact.

It must be low enough for a single correction to retire all of them (see `TWIN_LIMIT`).
"""
_MOST_WORDINGS = 5
"""The maximum number of different wordings to store for one fact.

When the fact is corrected, all of them must fit into the list that the model compares (see `SHORTLIST`).
"""


@dataclass(frozen=True, slots=True)
class Repeated:
    """The original of a repeated fact: either a stored memory, or a sentence that was extracted earlier."""

    match: Match
    text: str
    metadata: Json


def count_differences(first: Json, second: Json) -> int:
    """Return the number of metadata keys whose values differ, ignoring bookkeeping that does not affect filters."""
    keys = drop_marks(first | second).keys() | {COMBINED, UNCOPIED}
    return sum(canonical(first.get(key)) != canonical(second.get(key)) for key in keys)


def select_replaced(copies: Sequence[Repeated], metadata: Json) -> list[Repeated]:
    """Choose which stored copies of a fact to replace when the fact is learned again with this metadata.

    The new sentence replaces the copies with the same metadata values. If there are none and the limit on copies is
    reached, it replaces the copy whose metadata is closest to another copy's or to its own. That way, many requests in
    one project don't displace the only copy in another project.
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
    """Return the metadata that links a new memory to other wordings of its fact, so that contexts show only one.

    `covers` lists the hashes of the texts that the new memory repeats, and `within` lists the hashes of the texts that
    are more detailed.
    """
    covers = {hash_text(copy.text) for copy in copies if copy.match.relation == "repeats"}
    within = {hash_text(copy.text) for copy in copies if copy.match.relation == "says less"}
    return nonempty(**{REPEATS: nonempty(covers=sorted(covers), within=sorted(within))})

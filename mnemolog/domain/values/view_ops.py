"""The operations that a view sends to a store. They can be repeated safely.

A view does not know the previous state, because neither updates nor `Erased` contain it. So:

1. `Put` merges fields into the row with its key, and creates the row if it is missing.
2. `Rank` puts the row into one index of a family, and removes it from its former one. `Rescore` moves the row within
   its index, and does nothing if it is in none; updates need this because they name a memory, but not its owner.
   For the same reason `Move` takes the row to other indexes by the beginning of their names.
3. `Unrank` removes the row from a family; `Drop` deletes it, and removes it from all families.
4. There is no increment: a count is the number of rows in an index.
5. `Append` concerns no row: it extends a list of fact offsets (`fact_lists`).
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple


class Put(NamedTuple):
    """Merge `fields` (JSON values) into the row `key`."""

    key: str
    fields: Mapping[str, Any]


class Rank(NamedTuple):
    """Put the row `key` into the index `into` with `score`; it is in only one index of a `family`."""

    key: str
    family: str
    into: str
    score: int


class Rescore(NamedTuple):
    """Change the score of the row `key` in its index of `family`, if it is in one."""

    key: str
    family: str
    score: int


class Move(NamedTuple):
    """Move the row `key`, with its scores, from each index whose name begins with `old` to the one with `new`."""

    key: str
    old: str
    new: str

    def rename(self, index: str) -> str:
        """Return the index that a row of this one is in afterwards."""
        return self.new + index.removeprefix(self.old) if index.startswith(self.old) else index


class Unrank(NamedTuple):
    """Remove the row `key` from its index of `family`, if it is in one."""

    key: str
    family: str


class Drop(NamedTuple):
    """Delete the row `key` and remove it from all indexes."""

    key: str


class Append(NamedTuple):
    """Add the rising `offsets` of facts in this batch to the list `key`."""

    key: str
    offsets: Sequence[int]


RowOp = Put | Rank | Rescore | Move | Unrank | Drop
Op = RowOp | Append

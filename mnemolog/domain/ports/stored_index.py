"""An index of the views as an audit sees it: a digest, because its members may be too many to hold."""

from __future__ import annotations

from collections.abc import Iterable
from typing import NamedTuple


class StoredIndex(NamedTuple):
    """An index as it is stored: the digest of its members, its recorded size, and whether its name can be found."""

    name: str
    digest: int
    size: int
    listed: bool = True


def digest_members(members: Iterable[tuple[int, str]]) -> int:
    """Return a digest of (score, key) pairs, valid within this process. The digests of parts add up to the whole's."""
    return sum(hash(f"{score} {key}") for score, key in members)

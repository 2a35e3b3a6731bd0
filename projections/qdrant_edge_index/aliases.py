"""Random aliases for the owners in an embedded index, so that no hash of an erased user's name stays in its files.

A hash of the owner's name would let someone confirm a guess, and Qdrant's engine never overwrites a payload. Points
therefore store a random alias instead. Only our own small file maps the hashes to aliases, and we can rewrite that
file.

1. An alias is flushed to disk before the first point that uses it.
2. The file is rewritten without the owners who have no points left, which makes their aliases meaningless.
"""

from __future__ import annotations

import os
import secrets
from collections.abc import Container, Iterable
from pathlib import Path

import qdrant_edge as engine

from mnemolog.files import write_atomically
from mnemolog.projections.vectors.points import OWNER

_FILE = "owners"
_DIGEST_BYTES, _ALIAS_BYTES = 32, 16
_RECORD_BYTES = _DIGEST_BYTES + _ALIAS_BYTES


class Aliases:
    """Maps owners to random aliases in one locked index folder. Only one thread may change them at a time."""

    def __init__(self, folder: Path) -> None:
        """Load the aliases from the file, if it exists. An incomplete last record was never used, so it is ignored."""
        self._file = folder / _FILE
        content = self._file.read_bytes() if self.exists else b""
        ends = range(_RECORD_BYTES, len(content) + 1, _RECORD_BYTES)
        records = (content[end - _RECORD_BYTES : end] for end in ends)
        self._by_digest = {record[:_DIGEST_BYTES].hex(): record[_DIGEST_BYTES:].hex() for record in records}

    @property
    def exists(self) -> bool:
        """Whether the file exists. Indexes of releases up to 0.12.0 lack it."""
        return self._file.exists()

    def find(self, digest: str) -> str:
        """Return an owner's alias, or an empty string for an unknown owner, which matches no point."""
        return self._by_digest.get(digest, "")

    def list_digests(self) -> dict[str, str]:
        """Return a mapping from each alias to the hash of its owner's name."""
        return {alias: digest for digest, alias in self._by_digest.items()}

    def add(self, digests: Iterable[str]) -> None:
        """Give an alias to each of these owners that lacks one."""
        added = {digest: secrets.token_hex(_ALIAS_BYTES) for digest in digests if digest not in self._by_digest}
        if not added:
            return
        with self._file.open("ab") as file:
            file.truncate(len(self._by_digest) * _RECORD_BYTES)  # Drop any partial record from an interrupted write.
            file.write(_encode(added))
            file.flush()
            os.fsync(file.fileno())
        self._by_digest.update(added)

    def keep_only(self, used: Container[str]) -> None:
        """Remove the owners whose aliases are not in `used`."""
        kept = {digest: alias for digest, alias in self._by_digest.items() if alias in used}
        if not self.exists or self._file.stat().st_size != len(kept) * _RECORD_BYTES:
            write_atomically(self._file, _encode(kept))
        self._by_digest = kept


def list_used(shard: engine.EdgeShard) -> set[str]:
    """Return the distinct values of the owner field among a shard's points."""
    request = engine.FacetRequest(OWNER, limit=shard.count(engine.CountRequest()) + 1)
    return {str(hit.value) for hit in shard.facet(request).hits if hit.count}


def is_digest(owner: str) -> bool:
    """Return whether an owner field holds a hash of the name, as in releases up to 0.12.0, rather than an alias."""
    return len(owner) == 2 * _DIGEST_BYTES


def _encode(aliases: dict[str, str]) -> bytes:
    return bytes.fromhex("".join(digest + alias for digest, alias in aliases.items()))

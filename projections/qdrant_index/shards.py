"""Compute which shard of a collection contains a point.

Qdrant has no API for this, so we reproduce its consistent hashing: a ring with 100 positions per shard, hashed with
SipHash-2-4. The scheme is stable, since stored points depend on it, and a test checks it against a server.
"""

from __future__ import annotations

import struct
import uuid
from bisect import bisect_left
from functools import cache
from itertools import count

_PLACES_PER_SHARD = 100
_UUID_PREFIX = struct.pack("<QQ", 1, 16)
"""Qdrant prefixes a UUID with its type tag and length before hashing it."""
_MASK = (1 << 64) - 1


def locate_shard(identifier: uuid.UUID, shards: int) -> int:
    """Return a point's shard number, given the collection's shard count."""
    ring = _make_ring(shards)
    # Find the first ring position at or after the point's hash, wrapping around at the end.
    place = bisect_left(ring, (_siphash(_UUID_PREFIX + identifier.bytes), 0))
    return ring[place % len(ring)][1]


@cache
def spread_id(first: uuid.UUID, shards: int) -> tuple[str, ...]:
    """Return one id per shard, starting with `first` and deriving the others from it."""
    ids_by_shard = {locate_shard(first, shards): first}
    numbers = count()
    while len(ids_by_shard) < shards:
        candidate = uuid.uuid5(first, str(next(numbers)))
        ids_by_shard.setdefault(locate_shard(candidate, shards), candidate)
    return tuple(map(str, ids_by_shard.values()))


@cache
def _make_ring(shards: int) -> list[tuple[int, int]]:
    places = range(_PLACES_PER_SHARD)
    return sorted((_siphash(struct.pack("<II", shard, place)), shard) for shard in range(shards) for place in places)


def _siphash(data: bytes) -> int:
    """Return SipHash-2-4 (Aumasson and Bernstein, 2012) of whole 64-bit words, with a key of zeros."""
    # These bytes are SipHash's four initial constants. The final word contains the length in its top byte.
    state = list(struct.unpack(">4Q", b"somepseudorandomlygeneratedbytes"))
    for word in (*struct.unpack(f"<{len(data) // 8}Q", data), len(data) << 56):
        state[3] ^= word
        _mix(state, rounds=2)
        state[0] ^= word

    state[2] ^= 0xFF
    _mix(state, rounds=4)
    return int(state[0] ^ state[1] ^ state[2] ^ state[3])


def _mix(state: list[int], rounds: int) -> None:
    """Apply SipRounds in place. Each tuple below lists two state words and their rotations."""
    for left, right, left_bits, right_bits in ((0, 1, 32, 13), (2, 3, 0, 16), (0, 3, 0, 21), (2, 1, 32, 17)) * rounds:
        total = (state[left] + state[right]) & _MASK
        state[left] = _rotate(total, left_bits)
        state[right] = _rotate(state[right], right_bits) ^ total


def _rotate(word: int, bits: int) -> int:
    return (word << bits | word >> (64 - bits)) & _MASK

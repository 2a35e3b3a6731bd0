"""Hashes by which an auditor can check a stream, even if some of its facts have been erased.

1. `commitment = SHA-256(value bytes)`. The value contains a salt, so an erased value cannot be guessed from the hash.
2. `link = SHA-256("mnemolog/link/1" ‖ SHA-256(sealed) ‖ commitment)`; `sealed` are the length-prefixed header values.
3. A chain starts with `SHA-256("mnemolog/stream/1" ‖ stream)`; each fact extends it to `SHA-256(before ‖ link)`.
4. `salt = HMAC-SHA-256(secret, "salt" ‖ key)`, `digest = SHA-256(salt ‖ canonical part)`.
"""

from __future__ import annotations

import hashlib
from collections.abc import Sequence

from mnemolog.domain.values.ids import hmac_sha256, length_prefixed


def commitment(value: bytes) -> bytes:
    """Return the hash of a fact's value."""
    return hashlib.sha256(value).digest()


def link(sealed: Sequence[str], committed: bytes) -> bytes:
    """Return a fact's link: the hash of its sealed header values, in their fixed order, and of its commitment."""
    headers = hashlib.sha256(length_prefixed(sealed)).digest()
    return hashlib.sha256(b"mnemolog/link/1" + headers + committed).digest()


def start(stream: str) -> bytes:
    """Return the chain of a stream without facts."""
    return hashlib.sha256(b"mnemolog/stream/1" + stream.encode()).digest()


def extend(before: bytes, new: bytes) -> bytes:
    """Return the chain after one more link."""
    return hashlib.sha256(before + new).digest()


def salt(secret: bytes, key: str) -> bytes:
    """Return the salt of the fact with this key (`stream@version`), from its command's secret."""
    return hmac_sha256(secret, b"salt" + key.encode())


def digest(salted: bytes, canonical_part: bytes) -> bytes:
    """Return the salted hash of a command's part, against which a retry is compared."""
    return hashlib.sha256(salted + canonical_part).digest()

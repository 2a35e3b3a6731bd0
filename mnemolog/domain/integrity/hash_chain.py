"""Hashes that let an auditor verify a stream, even after some facts are erased.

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
    """Return a fact's link, which hashes its sealed header values (in order) and its commitment."""
    headers = hashlib.sha256(length_prefixed(sealed)).digest()
    return hashlib.sha256(b"mnemolog/link/1" + headers + committed).digest()


def start(stream: str) -> bytes:
    """Return the chain hash of an empty stream."""
    return hashlib.sha256(b"mnemolog/stream/1" + stream.encode()).digest()


def extend(before: bytes, new: bytes) -> bytes:
    """Extend a chain hash with a link."""
    return hashlib.sha256(before + new).digest()


def salt(secret: bytes, key: str) -> bytes:
    """Derive a fact's salt from its key (`stream@version`) and its command's secret."""
    return hmac_sha256(secret, b"salt" + key.encode())


def digest(salted: bytes, canonical_part: bytes) -> bytes:
    """Return the salted hash of a command part, used to recognise retries."""
    return hashlib.sha256(salted + canonical_part).digest()

"""Signed heads, which record the state of each slot so that an auditor can detect later changes or truncation.

A head contains each slot's number of facts and root, the hash of the previous head, and the public key that signs it. A
new key is signed by the old one. The format is described in docs/reference/formats.md; `verifier` checks it.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from mnemolog.audit import verifier
from mnemolog.audit.verification.partition import SlotHead


class HeadKey:
    """An Ed25519 private key that signs heads and receipts."""

    def __init__(self, seed: bytes) -> None:
        """Create the key from its 32 bytes. Raises ValueError for any other length."""
        self._key = Ed25519PrivateKey.from_private_bytes(seed)

    @property
    def public(self) -> str:
        """The public key, as hex."""
        return self._key.public_key().public_bytes_raw().hex()

    def sign(self, message: bytes) -> str:
        """Return the signature of a message, as hex."""
        return self._key.sign(message).hex()

    def sign_document(self, document: Mapping[str, Any]) -> dict[str, Any]:
        """Return a copy of a document with the public key and the signature."""
        unsigned = {**document, "key": self.public}
        return {**unsigned, "signature": self.sign(verifier.signed(unsigned))}


def new_head(
    key: HeadKey,
    created: str,
    heads: Mapping[int, tuple[int, str]],
    before: Mapping[str, Any] | None,
    old: HeadKey | None = None,
) -> dict[str, Any]:
    """Return the signed head that follows `before`. Pass the previous key as `old` if `key` is new."""
    previous = None if before is None else verifier.sha256(verifier.canonical(before)).hex()
    head: dict[str, Any] = {
        "format": verifier.HEAD,
        "number": 1 if before is None else before["number"] + 1,
        "created": created,
        "previous": previous,
        "slots": {str(slot): {"facts": size, "root": root} for slot, (size, root) in sorted(heads.items())},
    }
    if old is not None:
        signature = old.sign(verifier.rotated(key.public, previous or ""))
        head["rotation"] = {"key": old.public, "signature": signature}
    return key.sign_document(head)


def claims(head: Mapping[str, Any]) -> list[SlotHead]:
    """Return a head's fact count and root for each slot. The caller must have verified the head."""
    name = f"head {head['number']} of {head['created']}"
    return [
        SlotHead(name, int(slot), int(slot_head["facts"]), bytes.fromhex(slot_head["root"]))
        for slot, slot_head in head["slots"].items()
    ]

"""An incremental Merkle tree of links in ordinal order, using the tree hash from RFC 6962 §2.1.

1. A leaf is `SHA-256(0x00 ‖ link)`, a node `SHA-256(0x01 ‖ left ‖ right)`; n leaves are split at the largest power of
   two below n; the root of an empty tree is `SHA-256("")`.
2. Only the roots of complete subtrees are kept, about log2(n) hashes. The root can be read between appends.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable


class Tree:
    """An append-only Merkle tree."""

    def __init__(self) -> None:
        self.size = 0
        self._subtree_roots: list[bytes] = []  # One root for each set bit of `size`, the largest subtree first.

    def append(self, link: bytes) -> None:
        """Add a leaf."""
        node = hashlib.sha256(b"\x00" + link).digest()
        size = self.size
        # Merge subtrees of equal size, like carries in binary addition.
        while size & 1:
            node = hashlib.sha256(b"\x01" + self._subtree_roots.pop() + node).digest()
            size >>= 1
        self._subtree_roots.append(node)
        self.size += 1

    def root(self) -> bytes:
        """Return the current root hash."""
        if not self._subtree_roots:
            return hashlib.sha256(b"").digest()
        *left_roots, node = self._subtree_roots
        for left in reversed(left_roots):
            node = hashlib.sha256(b"\x01" + left + node).digest()
        return node


def root(links: Iterable[bytes]) -> bytes:
    """Return the root hash of these links."""
    tree = Tree()
    for link in links:
        tree.append(link)
    return tree.root()

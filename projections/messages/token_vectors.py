"""Token vectors for late interaction. Only their signs are stored, which ranks equally well in 3% of the space."""

from __future__ import annotations

from collections.abc import Sequence

import numpy as np
from numpy.typing import NDArray

from mnemolog.projections.embedding.encoding import Tokens
from mnemolog.projections.words.stop_words import is_stop_word

_MOST_TOKENS = 64
_BLOCK_MULTIPLICATIONS = 1 << 18
"""The largest product for which BLAS stays single-threaded. Extra threads would spin and take cores from the model."""


def pack_tokens(tokens: Tokens | None) -> bytes:
    """Pack the sign bits of a text's distinct tokens, skipping stop words. Long texts keep only their rarest tokens."""
    if tokens is None:
        return b""
    first_positions: dict[int, int] = {}
    for position, (token, word) in enumerate(zip(tokens.ids, tokens.words, strict=True)):
        if token not in first_positions and not is_stop_word(word):
            first_positions[token] = position
    # Keep the highest token ids, since vocabularies list common tokens first.
    positions = [first_positions[token] for token in sorted(first_positions)[-_MOST_TOKENS:]]
    return np.packbits(tokens.vectors[positions] > 0, axis=1).tobytes()


def match_tokens(query: NDArray[np.float32], texts: Sequence[bytes]) -> NDArray[np.float32]:
    """Return each query token's highest dot product with the tokens of each packed text."""
    tokens, dimension = query.shape
    width = -(-dimension // 8)
    packed = np.frombuffer(b"".join(texts), np.uint8).reshape(-1, width)
    best = np.zeros((len(texts), tokens), np.float32)

    if len(packed):
        step = max(_BLOCK_MULTIPLICATIONS // query.size, 1)
        bits = np.unpackbits(packed, axis=1, count=dimension)
        sums = np.concatenate(
            [bits[start : start + step].astype(np.float32) @ query.T for start in range(0, len(bits), step)]
        )

        counts = np.array([len(text) // width for text in texts])
        highest = np.maximum.reduceat(sums, (np.cumsum(counts) - counts)[counts > 0])
        # Correct for storing the signs -1 and 1 as the bits 0 and 1.
        best[counts > 0] = (2 * highest - query.sum(axis=1)) / np.sqrt(dimension)
    return best

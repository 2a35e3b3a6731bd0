"""Weight a query's tokens by how rare their words are in the owner's texts."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from typing import NamedTuple, cast

import numpy as np
from numpy.typing import NDArray

from mnemolog.projections.embedding.batching import normalise_vector
from mnemolog.projections.embedding.encoding import Encoding
from mnemolog.projections.words.scoring import TermIndex
from mnemolog.projections.words.stop_words import is_stop_word

_MOST_TOKENS = 32


class WeightedQuery(NamedTuple):
    """A query vector, along with the weighted vectors of its most informative tokens."""

    vector: Sequence[float]
    tokens: NDArray[np.float32] | None = None


def weigh_query(query: Encoding, texts: TermIndex) -> WeightedQuery:
    """Average the query's token vectors, weighted by word rarity. Without token vectors, use the query's vector."""
    tokens = query.tokens
    if tokens is None:
        return WeightedQuery(query.vector)
    positions = [position for position, word in enumerate(tokens.words) if not is_stop_word(word)]
    if not positions:
        return WeightedQuery(query.vector)

    words = [tokens.words[position] for position in positions]
    vectors = tokens.vectors[positions]
    pieces = Counter(words)  # Count each word's tokens, so that long words are not overweighted.
    weights = (texts.rarity(words) / np.sqrt([pieces[word] for word in words])).astype(np.float32)

    heaviest = np.argsort(-weights, kind="stable")[:_MOST_TOKENS]
    scales = weights[heaviest] / weights[heaviest].sum() / np.linalg.norm(vectors[heaviest], axis=1)
    return WeightedQuery(
        cast("Sequence[float]", normalise_vector(weights @ vectors)), vectors[heaviest] * scales[:, None]
    )

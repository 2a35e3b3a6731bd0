"""BM25 weights."""

from dataclasses import dataclass


@dataclass(frozen=True)
class Weights:
    """Keyword scoring parameters for both memories and messages."""

    bm25_k1: float = 1.2
    bm25_b: float = 0.75
    rarity_power: float = 1.5
    stop_word: float = 0.2
    """The weight of a stop word in the query, relative to an equally rare word."""
    han_character: float = 0.5
    """The weight of a single Chinese character in the query, relative to an equally rare pair."""


WEIGHTS = Weights()

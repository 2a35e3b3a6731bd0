"""The weights of BM25."""

from dataclasses import dataclass


@dataclass(frozen=True)
class Weights:
    """The parameters of keyword scores, for memories and messages alike."""

    bm25_k1: float = 1.2
    bm25_b: float = 0.75
    rarity_power: float = 1.5
    stop_word: float = 0.2
    """The weight of a stop word in the query, relative to another word that is as rare."""
    han_character: float = 0.5
    """The weight of a single Chinese character in the query, relative to a pair that is as rare."""


WEIGHTS = Weights()

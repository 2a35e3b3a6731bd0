"""What is known of the built-in models: which scripts they read, and below which cosines texts are unrelated."""

from __future__ import annotations

import re
from typing import NamedTuple

_LETTERS = re.compile(r"[^\W\d_]+")
_LATIN = re.compile("[a-zA-Z\u00aa-\u024f\u1e00-\u1eff]+")


class Limits(NamedTuple):
    """Plain cosines. No message is relevant unless the `best` reaches its limit, and `each` must reach the other."""

    best: float
    each: float


NO_LIMITS = Limits(-2.0, -2.0)


class ModelTraits(NamedTuple):
    """Of an unknown model, nothing is assumed."""

    limits: Limits = NO_LIMITS
    reads_only_latin: bool = False

    def measure_readable(self, text: str) -> float:
        """Return the share of a text's letters that the model can read. By bytes, as a Chinese character says more."""
        if not self.reads_only_latin or text.isascii():
            return 1.0
        letters = "".join(_LETTERS.findall(text))
        return 1 - len(_LATIN.sub("", letters).encode()) / max(len(letters.encode()), 1)


_TRAITS = {
    "all-MiniLM-L6-v2": ModelTraits(Limits(best=0.3, each=0.15), reads_only_latin=True),
    "paraphrase-multilingual-MiniLM-L12-v2": ModelTraits(Limits(best=0.35, each=0.15)),
}


def find_traits(model: str) -> ModelTraits:
    """Return the traits of a model by its name, with or without its owner and revision."""
    return _TRAITS.get(model.partition("@")[0].rpartition("/")[2], ModelTraits())

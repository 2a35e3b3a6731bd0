"""What is known of the built-in models: which scripts they read."""

from __future__ import annotations

import re
from typing import NamedTuple

_LETTERS = re.compile(r"[^\W\d_]+")
_LATIN = re.compile("[a-zA-Z\u00aa-\u024f\u1e00-\u1eff]+")


class ModelTraits(NamedTuple):
    """Of an unknown model, nothing is assumed."""

    reads_only_latin: bool = False

    def measure_readable(self, text: str) -> float:
        """Return the share of a text's letters that the model can read. By bytes, as a Chinese character says more."""
        if not self.reads_only_latin or text.isascii():
            return 1.0
        letters = "".join(_LETTERS.findall(text))
        return 1 - len(_LATIN.sub("", letters).encode()) / max(len(letters.encode()), 1)


_TRAITS = {"all-MiniLM-L6-v2": ModelTraits(reads_only_latin=True)}


def find_traits(model: str) -> ModelTraits:
    """Return the traits of a model by its name, with or without its owner and revision."""
    return _TRAITS.get(model.partition("@")[0].rpartition("/")[2], ModelTraits())

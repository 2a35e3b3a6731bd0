"""Load the example sentences that are used for calibration."""

from __future__ import annotations

import hashlib
import re
import tomllib
from pathlib import Path
from random import Random
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

_EXAMPLES_FILE = Path(__file__).with_name("examples.toml")
_FRAMES_FILE = Path(__file__).with_name("frames.toml")
_MOST_ASIDES = 3
_LAYOUT = "2"
"""Increase this when probes are added, removed or reordered, to invalidate cached calibrations."""


class Examples(NamedTuple):
    """The sentences in `examples.toml`, labelled with their section and kind."""

    texts: list[str]
    sections: NDArray[np.str_]
    kinds: NDArray[np.bool_]

    def flag(self, *sections: str) -> NDArray[np.bool_]:
        """Return a mask of the sentences in any of these sections."""
        return np.isin(self.sections, sections)


class Frames(NamedTuple):
    """One language's part of `frames.toml`.

    A *frame* is a sentence template, where `_` is replaced by one of the `words` and `#` by one of the `numbers`. The
    `secret` and `harmless` frames are also combined with `asides` to form longer messages. The `typed` frames are
    harmless and are used alone.
    """

    words: list[str]
    numbers: list[str]
    secret: list[str]
    harmless: list[str]
    typed: list[str]
    asides: list[str]

    def fill(self, frame: str, random: Random) -> str:
        """Fill a frame's placeholders with random values."""
        return re.sub("[_#]", lambda gap: random.choice(self.words if gap[0] == "_" else self.numbers), frame)


def read_examples() -> Examples:
    """Return the examples of all probes."""
    sections = tomllib.loads(_EXAMPLES_FILE.read_text(encoding="utf-8"))
    kinds = sections.pop("kinds")
    rows = [
        (text, section, kind)
        for kind, group in {"": sections, **kinds}.items()
        for section, texts in group.items()
        for text in _split(texts)
    ]
    texts, section_names, kind_names = zip(*rows, strict=True)
    return Examples(list(texts), np.array(section_names), np.array(kind_names)[:, None] == np.array(list(kinds)))


def read_frames() -> list[Frames]:
    """Return the sentence templates for each language."""
    languages = tomllib.loads(_FRAMES_FILE.read_text(encoding="utf-8"))
    return [Frames(**{name: _split(texts) for name, texts in language.items()}) for language in languages.values()]


def fill_frames() -> dict[str, str]:
    """Generate training messages from the templates. Each maps to its secret sentence, or to "" if it is harmless."""
    random = Random(0)  # noqa: S311 -- every process must make the same messages
    messages = {}
    for language in read_frames():
        for frame in (*language.secret, *language.harmless):
            for aside_count in (0, random.randint(1, _MOST_ASIDES)):
                sentence = language.fill(frame, random)
                if not frame.endswith("?"):
                    sentence += "." if aside_count else random.choice((".", ""))

                sentences = [sentence, *random.sample(language.asides, aside_count)]
                random.shuffle(sentences)
                messages[" ".join(sentences)] = sentence if frame in language.secret else ""
        messages |= {language.fill(frame, random): "" for frame in language.typed}
    return messages


def hash_examples() -> str:
    """Return a hash of the examples, the frames and the probe layout."""
    texts = [path.read_text(encoding="utf-8") for path in (_EXAMPLES_FILE, _FRAMES_FILE)]
    return hashlib.sha256("".join([_LAYOUT, *texts]).encode()).hexdigest()


def _split(texts: str) -> list[str]:
    return [text.strip() for text in re.split(r"[|\n]", texts.strip())]

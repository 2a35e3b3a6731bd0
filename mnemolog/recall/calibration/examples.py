"""Read the sentences that a calibration is fitted to."""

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
"""Raise this when the probes change in number or order, so that cached calibrations are fitted anew."""


class Examples(NamedTuple):
    """The sentences of `examples.toml`, with the section of each, and a mask of its kind."""

    texts: list[str]
    sections: NDArray[np.str_]
    kinds: NDArray[np.bool_]

    def flag(self, *sections: str) -> NDArray[np.bool_]:
        """Return which sentences are in one of these sections."""
        return np.isin(self.sections, sections)


class Frames(NamedTuple):
    """One language's part of `frames.toml`.

    A *frame* is a sentence with gaps: `_` for one of the `words`, and `#` for one of the `numbers`. The `secret` and
    `harmless` frames are also mixed with `asides` into longer messages. The `typed` ones are harmless, and stand alone.
    """

    words: list[str]
    numbers: list[str]
    secret: list[str]
    harmless: list[str]
    typed: list[str]
    asides: list[str]

    def fill(self, frame: str, random: Random) -> str:
        """Return a frame with a value in each gap."""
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
    """Return the frames of each language."""
    languages = tomllib.loads(_FRAMES_FILE.read_text(encoding="utf-8"))
    return [Frames(**{name: _split(texts) for name, texts in language.items()}) for language in languages.values()]


def fill_frames() -> dict[str, str]:
    """Make a short and a long message of each frame. Map each to its sentence with a secret, which may be empty."""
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
    """Return a hash that changes with any example or frame, and with the layout of the probes."""
    texts = [path.read_text(encoding="utf-8") for path in (_EXAMPLES_FILE, _FRAMES_FILE)]
    return hashlib.sha256("".join([_LAYOUT, *texts]).encode()).hexdigest()


def _split(texts: str) -> list[str]:
    return [text.strip() for text in re.split(r"[|\n]", texts.strip())]

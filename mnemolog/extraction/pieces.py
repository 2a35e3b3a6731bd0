"""Split a transcript into pieces that fit a model's context window.

Sizes are in UTF-8 bytes, which track token counts across scripts much better than characters do.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from mnemolog.domain.values.schema import nonempty
from mnemolog.extraction.model import format_json

_NAME_LENGTH = 40  # the model sees this many characters of a speaker's name


class TranscriptLine(NamedTuple):
    """A message or event as the model sees it. Long messages are split into several lines.

    `by` is "user" for the user's lines. An `earlier` line was already processed, and is only included for context.
    """

    number: int
    by: str
    text: str
    name: str | None = None
    date: str | None = None
    earlier: bool = False

    def format(self) -> str:
        """Return the line as the model sees it."""
        optional = nonempty(name=(self.name or "")[:_NAME_LENGTH], date=self.date, earlier=self.earlier)
        return format_json({"event": self.number, "by": self.by, **optional, "text": self.text})

    def keep_end(self, size: int) -> TranscriptLine:
        """Return the line with its text cut to the last `size` bytes."""
        return self._replace(text=self.text.encode()[-size:].decode(errors="ignore"))

    def measure(self) -> int:
        """Return the line's size. Digits count three times, because many tokenizers use one token per digit."""
        text = self.format()
        return len(text.encode()) + 2 * sum(map(str.isdigit, text)) + 1  # plus one byte for the line break


def split_line(line: TranscriptLine, size: int) -> Iterator[TranscriptLine]:
    """Split a line into parts of at most `size`, breaking at spaces where possible."""
    start = 0
    while start < len(line.text):
        # Begin with `size` characters, and shrink in proportion until the formatted line fits.
        part = line._replace(text=line.text[start : start + size])
        while (length := part.measure()) > size and len(part.text) > 1:
            part = part._replace(text=part.text[: max(1, len(part.text) * size // length)])

        # Cut in the second half of the part, preferring a line break, then the end of a sentence, then a space.
        if start + len(part.text) < len(line.text):
            ends = (part.text.rfind(gap, len(part.text) // 2) + 1 for gap in ("\n", ". ", "\u3002", " "))
            part = part._replace(text=part.text[: next(filter(None, ends), None)])

        yield part
        start += len(part.text)

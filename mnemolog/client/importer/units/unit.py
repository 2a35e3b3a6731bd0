"""A self-contained part of a page."""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import NamedTuple

ONE_ROW = "(one row of a table)"
_SHORTENED = "(incomplete: part of a section)"
PART_NAME = re.compile(r"\(incomplete: part (?:\d++ of \d++|of a section)\)\n?")
"""Matches the label at the start of a part. It changes when a section grows, so comparisons ignore it."""


class Unit(NamedTuple):
    """A part of a page that becomes one memory.

    `title` comes from the front matter, and `name` (the file name) is the fallback. `containers` lists the labels of
    the enclosing tabs and admonitions. `folder` distinguishes pages with the same title. If the page was split by
    section, `paragraphs` lists the parts of the body that can be omitted individually.
    """

    title: str
    headings: tuple[str, ...]
    body: str
    name: str = ""
    containers: tuple[str, ...] = ()
    folder: str = ""
    paragraphs: tuple[str, ...] = ()

    @property
    def labels(self) -> list[str]:
        """The folder, title, headings and container labels, without duplicates."""
        title = self.title or self.name
        if title.casefold() in map(str.casefold, self.headings[:1]):
            title = ""
        containers = (label.rstrip(" :\uff1a") for label in self.containers)
        return list(dict.fromkeys(filter(None, (self.folder, title, *self.headings, *containers))))

    @property
    def text(self) -> str:
        """The text of the unit's memory."""
        return f"{' / '.join(self.labels)}: {self.body}" if self.labels else self.body

    @property
    def text_without_labels(self) -> str:
        """The text without the file name, folder and container labels, since someone who corrects it may omit those."""
        return self._replace(name="", containers=(), folder="").text

    def keep_paragraphs(self, paragraphs: Sequence[str]) -> Unit:
        """Return the unit with only these paragraphs, marked as incomplete."""
        body = "\n\n".join(paragraphs)
        return self._replace(body=f"{_SHORTENED}\n{body}", paragraphs=tuple(paragraphs))


def name_part(number: int, count: int) -> str:
    """Return a label that warns the model that a text is incomplete, or "" if there is only one part."""
    return f"(incomplete: part {number} of {count})" if count > 1 else ""

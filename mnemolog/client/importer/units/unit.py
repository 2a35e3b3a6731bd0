"""A part of a page that makes sense alone."""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import NamedTuple

ONE_ROW = "(one row of a table)"
_SHORTENED = "(incomplete: part of a section)"
PART_NAME = re.compile(r"\(incomplete: part (?:\d++ of \d++|of a section)\)\n?")
"""How a part's body begins. That changes whenever a section gets another part, so comparisons leave it out."""


class Unit(NamedTuple):
    """What a reader needs whole: a `body`, under the `title` of the front matter and under its `headings`.

    `name` is the file's, if the page has no title. `containers` are the labels of the tabs and admonitions around it.
    `folder` tells the page from others of the same title. `paragraphs` are the pieces of the body that can be left out
    singly, if the page was divided by section.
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
        """The folder, the title, the headings and the containers' labels, without a repetition."""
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
        """The text as release 0.6.0 stored it: without the file's name, the folder and the containers' labels."""
        return self._replace(name="", containers=(), folder="").text

    @property
    def text_without_title(self) -> str:
        """The text as release 0.5.0 stored it: only the headings and the body."""
        return Unit("", self.headings, self.body).text

    def keep_paragraphs(self, paragraphs: Sequence[str]) -> Unit:
        """Return the unit with only some of its paragraphs. It then says that it is incomplete."""
        body = "\n\n".join(paragraphs)
        return self._replace(body=f"{_SHORTENED}\n{body}", paragraphs=tuple(paragraphs))


def name_part(number: int, count: int) -> str:
    """Return the words that tell a model that it reads only a part, or "" for the only part."""
    return f"(incomplete: part {number} of {count})" if count > 1 else ""

"""The results of the tools, truncated to a size that clients accept."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable
from datetime import datetime
from typing import Any, ClassVar, Self, TypeVar

from pydantic import BaseModel, Field
from pydantic_core import to_json

MAX_BYTES = 40_000
"""The maximum size of a result as JSON.

Claude Code accepts 25,000 tokens. Across writing systems, bytes predict tokens better than characters do.
"""
MAX_ITEMS = 50
_ENVELOPE_BYTES = 500
"""The space reserved for a result's fields other than its excerpts."""


class Excerpt(BaseModel, from_attributes=True):
    """Something with a text. `truncated` says what was left out, if anything."""

    read_on: ClassVar[str] = "memory_history with start={start} shows more"
    text: str
    truncated: str | None = Field(None, exclude_if=lambda remark: remark is None)

    def cut(self, length: int, start: int, sizes: dict[str, int]) -> Self:
        """Return a copy with up to `length` characters of text from `start`, omitting any larger fields in `sizes`."""
        dropped = {name: type(self).model_fields[name].default for name, size in sizes.items() if size > length}
        remarks = [f"{name} is too long to show" for name in dropped]
        if (end := start + length) < len(self.text):
            remarks.append(f"text has {len(self.text)} characters; {self.read_on.format(start=end)}")
        return self.model_copy(
            update={**dropped, "text": self.text[start:end], "truncated": "; ".join(remarks) or None}
        )


E = TypeVar("E", bound=Excerpt)


def fit_results(kind: type[E], sources: Iterable[object], start: int = 0) -> list[E]:
    """Convert sources to excerpts that fit in `MAX_BYTES` together. The longest are truncated to the same length.

    Texts are shown from position `start`.
    """
    excerpts = [kind.model_validate(source) for source in sources]
    sizes = [
        {name: len(to_json(value)) for name, value in excerpt if name in {"key", "metadata"}} for excerpt in excerpts
    ]

    def cut_all(length: int) -> list[E]:
        return [excerpt.cut(length, start, size) for excerpt, size in zip(excerpts, sizes, strict=True)]

    def measure(length: int) -> int:
        return len(to_json([cut_all(length)], indent=2)) + _ENVELOPE_BYTES  # The MCP library indents its JSON.

    if measure(MAX_BYTES) <= MAX_BYTES:
        return cut_all(MAX_BYTES)
    # Find the longest length that fits. The range starts at 1, so the insertion index equals that length.
    return cut_all(bisect_right(range(1, MAX_BYTES), MAX_BYTES, key=measure))


class KeptMemory(Excerpt):
    """A memory."""

    id: str
    key: str | None = None
    metadata: dict[str, Any] = {}
    pinned: bool = Field(default=False, exclude_if=lambda pinned: not pinned)
    updated: datetime


class Found(KeptMemory):
    """A search result; `similarity` is from 0 to 1."""

    similarity: float | None = None


class FoundMemories(BaseModel):
    """The search results, best first."""

    memories: list[Found]


class FoundMessage(Excerpt):
    """A message of an earlier conversation; `name` is its speaker."""

    read_on: ClassVar[str] = "a smaller limit shows more"
    id: str
    role: str
    name: str | None = None
    conversation: str
    created: datetime
    score: float


class FoundMessages(BaseModel):
    """The search results, best first. `missing` counts the messages that could be searched only by their words."""

    messages: list[FoundMessage]
    missing: int


class Recalled(BaseModel):
    """Memories and earlier messages as one text, which is empty if nothing fits."""

    text: str


class Listed(BaseModel):
    """Memories, oldest first. `next` is set if there are more."""

    memories: list[KeptMemory]
    next: str | None = None


class Deleted(BaseModel):
    """The id of the memory that is gone."""

    deleted: str


class MemoryVersion(Excerpt):
    """The text of a memory at one version, its time, and the credential that wrote it."""

    version: int
    time: datetime | None
    actor: str | None


class History(BaseModel):
    """The latest versions, oldest first. `omitted` counts those before them."""

    versions: list[MemoryVersion]
    omitted: int = 0

"""What an export consists of, whatever its format."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Any, Literal, NamedTuple

from mnemolog.client.importer.person import ExportedPerson

ORIGIN = "origin"
"""Metadata of a note: a digest of its file's path. A note that this file no longer has is retired."""
SkipCause = Literal["unseen", "deleted", "private", "subagent", "unknown role", "no text", "unknown form"]
"""Why something is left out. The last three may mean that a file is not understood."""


class Account(NamedTuple):
    """Whose an item is at the product. `shared`: the export lists further accounts."""

    id: str
    address: str = ""
    shared: bool = False


class Project(NamedTuple):
    """The project of a coding agent's transcript or note, as the `agent` under which hooks keep its memory.

    `is_off`: its person has switched the hooks off there. `is_guessed`: its folder is not here, so no hook reads it.
    """

    agent: str
    is_off: bool = False
    is_guessed: bool = False


class OwnerHint(NamedTuple):
    """A field that is not read as an item's owner, and the person that it seems to name."""

    field: str
    name: str


@dataclass(frozen=True, slots=True)
class ExportedMessage:
    """A message. `created` is its own time in ISO-8601, if it has one, and `name` its speaker.

    `raw` is the text before it was cleaned, by which a message is recognised that was stored in that form.
    """

    role: str
    text: str
    created: str | None
    name: str | None = None
    metadata: dict[str, Any] | None = None
    raw: str = field(default="", compare=False, repr=False)


@dataclass(frozen=True, slots=True)
class Chat:
    """A conversation. `user` is empty if the export names nobody. `kind` says how far its name identifies it.

    - "id": the name is its id, and these are all its messages.
    - "excerpt": the name is its id, and earlier messages may have come in another file.
    - "guess": the name is made of a title or a file's name, and another conversation may have it, too.

    Hooks may have stored a `transcript`, the chat of a coding agent, while it went on.
    """

    name: str
    messages: list[ExportedMessage]
    kind: Literal["id", "excerpt", "guess"] = "id"
    title: str | None = None
    user: str = ""
    created: str | None = None
    account: Account | None = None
    transcript: bool = False
    owner_hints: frozenset[OwnerHint] = field(default=frozenset(), compare=False, repr=False)
    project: Project | None = None


@dataclass(frozen=True, slots=True)
class ExportedMemory:
    """A memory. `key` identifies it in a later import. `user` and `agent` are empty if the export has none.

    `former_key` is the key under which an earlier release has stored it.
    """

    key: str
    text: str
    user: str = ""
    agent: str = ""
    metadata: dict[str, Any] = field(default_factory=dict)
    created: str | None = None
    expires: str | None = None
    account: Account | None = None
    former_key: str = ""
    owner_hints: frozenset[OwnerHint] = field(default=frozenset(), compare=False, repr=False)
    project: Project | None = None


@dataclass(frozen=True, slots=True)
class Skipped:
    """Things that are no visible text, such as pictures and tool calls; a file that is no export; an unknown role.

    `origin` and `project` are those of a notes file without notes. What `opens_turn` is a prompt that nobody has typed.
    """

    count: int = 1
    file: str = ""
    role: str = ""
    cause: SkipCause = "unseen"
    origin: str = ""
    project: Project | None = None
    opens_turn: bool = field(default=False, compare=False, repr=False)


@dataclass(frozen=True, slots=True)
class Problem:
    """Something that cannot be imported: where it is, and why. A `summary` is about things that were `Skipped`.

    `origin` is that of a notes file that could not be read to its end. `empty_notes` is about a notes file without
    notes, which is no problem if it was emptied to retire them.
    """

    detail: str
    summary: bool = False
    origin: str = ""
    empty_notes: bool = False


class Record(NamedTuple):
    """A JSON value or a row of a table, and its place in the file."""

    place: str
    value: Any


Item = Chat | ExportedMemory | ExportedPerson | Skipped | Problem

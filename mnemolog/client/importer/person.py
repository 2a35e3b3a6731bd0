"""The parts of a person's export that an import reads. The fields have the export's names."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any, Literal, NamedTuple

from pydantic import AwareDatetime, BaseModel, ConfigDict, Field

from mnemolog.client.models import Given, Json


class MemoryState(NamedTuple):
    """What a memory says at one version."""

    text: str
    metadata: Json
    pinned: bool


class _Row(BaseModel):
    model_config = ConfigDict(defer_build=True)


class EarlierValues(_Row):
    """The fields that a change has replaced, and its time."""

    until: AwareDatetime
    content: str | None = None
    metadata: Json | None = None
    pinned: bool | None = None


class MemoryRow(_Row):
    """A memory with its earlier values, oldest first."""

    id: str
    agent: str
    content: str
    created: AwareDatetime
    key: str | None = None
    metadata: Json = {}
    pinned: bool | None = None
    expires: AwareDatetime | None = None
    conversation: str | None = None
    retired: str | None = None
    learned: Json | None = None
    earlier: list[EarlierValues] = []

    def list_states(self) -> list[MemoryState]:
        """Return the memory's versions, oldest first."""
        states = [MemoryState(self.content, self.metadata, bool(self.pinned))]
        for old in reversed(self.earlier):
            later = states[-1]
            metadata = old.metadata or {} if "metadata" in old.model_fields_set else later.metadata
            state = MemoryState(old.content or later.text, metadata, later.pinned if old.pinned is None else old.pinned)
            states += [] if state == later else [state]
        return states[::-1]


class MessageRow(_Row):
    """A message. `group` is its conversation, `imported` the time of storing if that is not `created`."""

    id: str
    agent: str
    group: str
    role: Literal["USER", "ASSISTANT", "SYSTEM", "TOOL"]
    content: str
    created: AwareDatetime
    imported: AwareDatetime | None = None
    name: str | None = None
    title: str | None = None
    metadata: Json | None = None
    given: list[Given] | None = None
    withdrawn: bool = False


class PersonExport(_Row):
    """An export. Memories and messages are in the order of their storing."""

    user: str = Field(min_length=1)
    memories: list[MemoryRow]
    messages: list[MessageRow] = []
    spaces: list[Any] = []
    sessions: list[Any] = []
    hold: Json | None = None


@dataclass(frozen=True, slots=True)
class ExportedPerson:
    """An export, and the `user` who gets it."""

    user: str
    export: PersonExport
    account: None = None

"""Request, plan and result models for importing a person's data."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Literal, NamedTuple

from pydantic import Field, ValidationError

from mnemolog.domain.aggregates.importing import ImportStep
from mnemolog.domain.aggregates.memory import Owner
from mnemolog.domain.aggregates.session_commands import InSpace
from mnemolog.domain.aggregates.space_importing import SpaceStep
from mnemolog.domain.codec import explain
from mnemolog.domain.copies.export_format import PersonExport
from mnemolog.domain.values.schema import Id
from mnemolog.service.models import Identifier, RequestModel, ResultModel

Kind = Literal["memories", "messages", "spaces", "sessions", "events"]


class ImportRequest(RequestModel):
    """A user's export, or the next part of one.

    The data is imported for `user`, regardless of the user named in the export.
    """

    user: Identifier
    export: PersonExport
    agent: Identifier | None = Field(default=None, description="the agent to import all memories and messages into")
    dry_run: bool = Field(default=False, description="count what would be imported, without storing it")
    taken_back: list[Id] = Field(
        default=[], description="the value of this field in the response to the previous part of this import"
    )


class Imported(ResultModel):
    """The number of items added. `kept` counts the items that differ from the export and were left unchanged.

    `problems` lists the items that could not be stored. Send `taken_back` in the request with the next part.
    """

    memories: int = 0
    messages: int = 0
    spaces: int = 0
    sessions: int = 0
    events: int = 0
    kept: int = 0
    problems: list[str]
    taken_back: list[str]


class Write(NamedTuple):
    """The steps that import one item atomically.

    `adds` is the item's kind if the item is new, and `label` names the item in error messages.

    For an event or a message, `series` names the session or conversation that it is appended to.
    """

    target: Owner | InSpace
    steps: Sequence[ImportStep] | Sequence[SpaceStep]
    label: str
    adds: Kind | None
    series: str = ""


@dataclass(slots=True)
class ImportPlan:
    """The writes of an import, in order.

    `taken_back` identifies what the rest of the import must skip. It contains the learning batches of messages that
    were erased or withdrawn locally, and each session or conversation (`Write.series`) in which a write was rejected.
    """

    taken_back: set[str]
    writes: list[Write] = field(default_factory=list)
    problems: list[str] = field(default_factory=list)
    kept: int = 0

    def add_invalid(self, label: str, error: ValidationError) -> None:
        """Record a validation failure as a problem."""
        self.problems.append(f"{label}: {explain(error)}")

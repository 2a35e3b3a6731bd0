"""Requests and results about undo."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Literal, Self

from pydantic import Field, model_validator

from mnemolog.domain.aggregates.memory import Why
from mnemolog.domain.values.schema import Id, Instant, Name
from mnemolog.service.models import AnyAgent, Identifier, RequestModel, ResultModel, Timestamp, User

Action = Literal["retire", "restore", "update", "withdraw", "reinstate"]
SHOWN_CHARACTERS = 1_000
"""How much of each text a plan shows."""


class UndoRequest(RequestModel):
    """What to take back: all writes that meet every given condition. Both times are those of the log, and inclusive."""

    writer: Name | None = Field(default=None, description="an actor as histories name it, such as `token/ID`")
    conversation: Identifier | None = None
    since: Instant | None = None
    until: Instant | None = None
    user: User = None
    agent: AnyAgent = None
    of: Id | None = Field(default=None, description="the id of an earlier undo, to reverse it")
    keep_answers: bool = Field(default=False, description="do not withdraw the answers that repeat any of it")

    @model_validator(mode="after")
    def _check_conditions(self) -> Self:
        if (self.of is None) == (self.writer is None and self.conversation is None):
            message = "name a writer, a conversation or both; or else, as `of`, an earlier undo"
            raise ValueError(message)
        return self


class UndoItem(ResultModel):
    """A memory or message, with the beginning of its text."""

    id: str
    text: str
    user: str
    agent: str
    conversation: str | None


def describe_row(row: Mapping[str, Any]) -> dict[str, Any]:
    """Return the fields of an `UndoItem` for the row of a memory or message."""
    owner = {"user": row["invoker"], "agent": row["agent"], "conversation": row.get("group", row.get("conversation"))}
    return {"id": row["id"], "text": row["content"][:SHOWN_CHARACTERS], **owner}


class UndoChange(UndoItem):
    """What happens to a memory, or (withdraw, reinstate) to a message. `before` is the text that `text` replaces.

    `retired` says why a memory is not current afterwards. An `echo` is an answer that repeats what is taken back.
    """

    action: Action
    before: str | None = None
    retired: Why | None = None
    echo: bool = False


class UndoConflict(UndoItem):
    """What is not taken back, or not all of it: somebody has changed it since, or another memory has its key.

    An `echo` stays withdrawn, because it repeats what another undo has taken back.
    """

    reason: Literal["changed", "key-taken", "echo"]


class UndoAnswer(UndoItem):
    """An answer, and the ids of what it was `given` that the undo concerns. An `echo` repeats some of that."""

    created: Timestamp
    given: list[str]
    echo: bool = False


class UndoPlan(ResultModel):
    """An undo, planned or done. To apply a plan, repeat its request with this `until`; `id` reverses it later."""

    id: str
    until: Timestamp
    changes: list[UndoChange]
    conflicts: list[UndoConflict]
    answers: list[UndoAnswer]
    warnings: list[str]

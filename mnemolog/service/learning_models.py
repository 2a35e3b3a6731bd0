"""Requests and results about learning."""

from __future__ import annotations

from pydantic import Field

from mnemolog.extraction.reading import DropReason
from mnemolog.service.conversation_models import ConversationName, Message
from mnemolog.service.memory_models import Entry
from mnemolog.service.models import ResultModel
from mnemolog.service.paging import Cursor


class LearnRequest(ConversationName):
    """A conversation whose next unread piece is to be learned."""

    failed: bool = Field(default=False, description="also try the messages for which the model has failed before")
    after: Cursor = None


class Dropped(ResultModel):
    """A sentence of the model that was not stored."""

    text: str
    reason: DropReason


class Learned(ResultModel):
    """The result of one piece. As long as `next` is set, repeat the request with it as `after`.

    `cut` has the ids of messages of which only the beginning was read, `failed` of those without a valid answer.
    """

    added: tuple[Entry, ...] = ()
    replaced: tuple[Entry, ...] = ()
    dropped: tuple[Dropped, ...] = ()
    cut: tuple[str, ...] = ()
    failed: tuple[str, ...] = ()
    tokens: int = 0
    next: str | None = None


class Origin(ResultModel):
    """A memory, current or retired, with the `model` that learned it and the cited messages that still exist.

    `replaced` are its predecessors, newest first; they are erased with it.
    """

    memory: Entry
    model: str | None
    sources: list[Message]
    replaced: list[Entry]
    successor: Entry | None

"""Requests and results about learning."""

from __future__ import annotations

from pydantic import Field

from mnemolog.extraction.reading import DropReason
from mnemolog.service.conversations.models import ConversationName, Message
from mnemolog.service.memories.models import Entry
from mnemolog.service.models import ResultModel
from mnemolog.service.paging import Cursor
from mnemolog.service.recall_times import Timezone

INSTRUCTIONS_LENGTH = 4_000


class EstimateRequest(ConversationName):
    """A conversation whose unread messages are to be learned."""

    failed: bool = Field(default=False, description="also retry the messages on which the model failed")
    instructions: str = Field(
        default="", max_length=INSTRUCTIONS_LENGTH, description="extra instructions on what to learn or skip"
    )


class LearnRequest(EstimateRequest):
    """A conversation whose next unread piece is to be learned."""

    after: Cursor = None
    timezone: Timezone = None


class LearningEstimate(ResultModel):
    """How many `messages` are unread, about how many `tokens` they will cost, and how many are left today."""

    messages: int
    tokens: int
    tokens_left: int | None


class Dropped(ResultModel):
    """A sentence of the model that was not stored."""

    text: str
    reason: DropReason


class Learned(ResultModel):
    """The result of one piece. As long as `next` is set, repeat the request with it as `after`.

    `messages` is how many the piece has. `failed` has the ids of those for which the model gave no valid answer; a
    request with `failed` tries them again. `cut` is empty, because the person's messages are read whole.
    `retractions` are the added memories that take back a wish, or ask to forget something.
    """

    added: tuple[Entry, ...] = ()
    replaced: tuple[Entry, ...] = ()
    retractions: tuple[Entry, ...] = ()
    dropped: tuple[Dropped, ...] = ()
    cut: tuple[str, ...] = ()
    failed: tuple[str, ...] = ()
    messages: int = 0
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

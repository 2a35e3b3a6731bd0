"""Requests and results of a turn of a chat."""

from __future__ import annotations

from typing import Annotated, Any

from pydantic import Field, field_validator

from mnemolog.domain.aggregates.message import GIVEN_LIMIT, Given
from mnemolog.domain.values.schema import Json
from mnemolog.service.conversations.models import ConversationName, Message, Role, SourceTexts
from mnemolog.service.models import Identifier, ResultModel, Text
from mnemolog.service.paging import MAX_LIMIT
from mnemolog.service.recall.models import ContextOptions, TurnContext

_MOST_RECENT = 200


class TurnStart(ContextOptions, ConversationName):
    """A person's question: a text, or content parts. `recent` earlier messages of the conversation go before it.

    `speaker`, `title` and `metadata` are stored with the question. The other options are those of a context.
    """

    question: Text | Annotated[list[Any], Field(min_length=1)]
    recent: Annotated[int, Field(ge=0, le=_MOST_RECENT)] = 10
    skip_last: Annotated[int, Field(ge=0, le=MAX_LIMIT)] = Field(
        default=0, description="so many last messages stay out of the context, if the model has more than `recent`"
    )
    speaker: Identifier | None = None
    title: Identifier | None = None
    metadata: Json | None = None

    @field_validator("question", mode="before")
    @classmethod
    def _check_question(cls, question: object) -> object:
        """Refuse in one sentence, where pydantic would list each member of the union."""
        if not question or not isinstance(question, str | list):
            message = "must be a text or a list of content parts, and must not be empty"
            raise ValueError(message)
        return question


class TurnEnd(ConversationName):
    """The answer to the question `id`: a text, parts, a model's message or response, or its chunks."""

    id: str
    answer: str | list[Any] | Json | None = None
    given: Annotated[list[Given], Field(max_length=GIVEN_LIMIT)] = Field(description="as the turn's start returned it")
    texts: SourceTexts = Field(default_factory=dict)
    speaker: Identifier | None = None
    metadata: Json | None = None


class PromptMessage(ResultModel):
    """A message as model APIs take it."""

    role: Role
    content: str | list[Any]


class BegunTurn(ResultModel):
    """The stored `question`, the `messages` to send to a model, and the `given` to finish the turn with."""

    question: Message
    context: TurnContext
    messages: list[PromptMessage]
    given: list[Given]

"""Requests and results of a turn of a chat."""

from __future__ import annotations

from typing import Annotated, Any

from pydantic import Field, field_validator

from mnemolog.domain.aggregates.message import GIVEN_LIMIT, Given
from mnemolog.domain.values.schema import Json
from mnemolog.service.conversations.models import ConversationName, Message, NewMessage, Role, SourceTexts
from mnemolog.service.models import Identifier, ResultModel, Text
from mnemolog.service.paging import MAX_LIMIT
from mnemolog.service.recall.models import ContextOptions, TurnContext

_MOST_RECENT = 200


class PromptOptions(ContextOptions, ConversationName):
    """What goes into a prompt before the question."""

    instructions: str | None = Field(default=None, description="the program's own, for the system message; not stored")
    recent: Annotated[int, Field(ge=0, le=_MOST_RECENT)] = 10


class TurnStart(PromptOptions):
    """A person's question: a text, or content parts. `recent` earlier messages of the conversation go before it.

    `speaker`, `title` and `metadata` are stored with the question. The other options are those of a context.
    """

    question: Text | Annotated[list[Any], Field(min_length=1)]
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


class Regeneration(PromptOptions):
    """The `id` of an answer that is to be replaced, or of its question. The options are those of a turn's start."""

    id: str


class TurnEnd(ConversationName):
    """The answer to the question `id`: a text, parts, a model's message or response, or its chunks."""

    id: str
    answer: str | list[Any] | Json | None = None
    given: Annotated[list[Given], Field(max_length=GIVEN_LIMIT)] = Field(description="as the turn's start returned it")
    texts: SourceTexts = Field(default_factory=dict)
    speaker: Identifier | None = None
    metadata: Json | None = None


class Replacement(TurnEnd):
    """Another answer. `id` is that of the question, or of an answer to it.

    The earlier answers are erased once it is stored, unless it has no words.
    """

    replaces: Annotated[list[str], Field(max_length=GIVEN_LIMIT)] = Field(
        default_factory=list, description="as the regeneration's start returned it"
    )


class NewAnswer(NewMessage):
    """A message with the id of the `question` that it answers. A `regenerated` one takes the place of others."""

    question: str
    regenerated: bool | None = None


class PromptMessage(ResultModel):
    """A message as model APIs take it."""

    role: Role
    content: str | list[Any]


class BegunTurn(ResultModel):
    """The stored `question`, the `messages` to send to a model, and the `given` to finish the turn with.

    The messages have at most one system message, and then alternate from the person's side. `answer` is set if the
    turn is repeated and has been finished; it may be `withdrawn`. Only a regeneration has `replaces`, for its end.
    """

    question: Message
    context: TurnContext
    messages: list[PromptMessage]
    given: list[Given]
    answer: Message | None = None
    replaces: list[str] | None = None

"""Store what a language model has learned from a piece of a conversation: all of it, or nothing.

The command carries the model's result, so a replay never asks a model. It is refused if anything that the model saw has
changed meanwhile. A piece is named after its first message.
"""

from __future__ import annotations

from typing import Annotated, ClassVar, Self

from pydantic import Field, model_validator

from mnemolog.domain.aggregates import lineage, memory, message
from mnemolog.domain.aggregates.memory import Learned, MemoryAdded, MemoryRetired
from mnemolog.domain.aggregates.state import Decision, DecisionContext, Draft, StateReader
from mnemolog.domain.values.outcomes import Reason, Rejected
from mnemolog.domain.values.schema import Command, Id, Instant, Name, Part, nonempty
from mnemolog.domain.values.streams import own_id, stream

SENTENCE_LIMIT = 20
PIECE_LIMIT = 100
"""The most messages of a piece."""


class Piece(message.Conversation):
    """The messages that a model was shown, and the tokens that this cost. `failed`: it gave no valid answer."""

    messages: Annotated[list[Id], Field(min_length=1, max_length=PIECE_LIMIT)]
    model: Name
    tokens: Annotated[int, Field(ge=0, lt=2**53)] = 0
    failed: bool = False


class Sentence(Part):
    """A new memory, the messages that support it, when they were said, and the learned memory that it outdates."""

    content: Annotated[str, Field(min_length=1)]
    cites: Annotated[list[Id], Field(min_length=1, max_length=PIECE_LIMIT)]
    created: Instant | None = None
    replaces: message.Given | None = None


class Learn(Command):
    """Add the memories that were learned from some messages, retire what they outdate, and mark the messages read."""

    TYPE: ClassVar[str] = "message.learn.v1"
    target: Piece
    parts: Annotated[tuple[Sentence, ...], Field(strict=False, max_length=SENTENCE_LIMIT)] = ()

    @model_validator(mode="after")
    def _check_references(self) -> Self:
        named = [*self.target.messages, *(part.replaces.id for part in self.parts if part.replaces)]
        citable = set() if self.target.failed else set(self.target.messages)
        if len(set(named)) < len(named) or not all(citable.issuperset(part.cites) for part in self.parts):
            problem = "name each message and each replaced memory once, and cite only messages that were read"
            raise ValueError(problem)
        return self


def learn(seen: StateReader, case: DecisionContext, command: Learn) -> Decision:
    """Decide on a piece. Of two commands about the same message, the second is refused."""
    piece = command.target
    group = message.group_of(seen, case, piece)
    if group is None or not all(_is_unread(seen, case, group, one) for one in piece.messages):
        return Rejected(Reason.VERSION_MISMATCH, "a message of this piece has been read, withdrawn or erased meanwhile")
    owner = memory.owner_mark(seen, case.tenant, piece.agent, piece.invoker)
    added, retired = [], []
    for nth, sentence in enumerate(command.parts):
        identifier = root = case.new_id(nth)
        if sentence.replaces is not None:
            name = stream(case.tenant, "memory", sentence.replaces.id)
            old = memory.current(seen, name, case.at)
            if old is None or old.owner != owner or not old.lineage or old.edited or old.kept:
                return Rejected(Reason.VERSION_MISMATCH, "only a current memory, as it was learned, can be replaced")
            if refusal := memory.lost_update(seen, name, sentence.replaces.version):
                return refusal
            # A full lineage ends here, and is erased after the grace.
            full = len(lineage.read_members(seen, old.lineage)) >= lineage.LINEAGE_LIMIT
            root = identifier if full else old.lineage
            ended = MemoryRetired(why="removed" if full else "replaced", by=identifier)
            retired.append(Draft(name, own_id(name), ended))
        payload = MemoryAdded(
            agent=piece.agent,
            invoker=piece.invoker,
            content=sentence.content,
            conversation=piece.group,
            learned=Learned(piece=piece.messages[0], cites=sentence.cites, model=piece.model, lineage=root),
            **nonempty(created=sentence.created),
        )
        added.append(Draft(stream(case.tenant, "memory", identifier), identifier, payload, part=nth))
    return [*added, *retired, *_mark_read(group, piece)]


def _is_unread(seen: StateReader, case: DecisionContext, group: str, identifier: str) -> bool:
    status = message.read_status(seen, message.entry(identifier)) or message.Status()
    return message.changeable(seen, case, identifier) == group and not status.piece and not status.withdrawn


def _mark_read(group: str, piece: Piece) -> list[Draft]:
    first = piece.messages[0]
    outcome = nonempty(piece=not piece.failed and first)
    return [
        Draft(
            group, message.entry(one), message.MessageRead(**outcome, **nonempty(tokens=one == first and piece.tokens))
        )
        for one in piece.messages
    ]

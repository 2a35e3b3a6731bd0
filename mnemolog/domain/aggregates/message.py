"""A message group: the messages of one agent, invoker and conversation, numbered 0, 1, 2 … in one stream.

1. The stream is named after the id of its first message, not after agent, invoker and conversation: these can be
   guessed, and a stream's name outlives erasure.
2. When its last message is erased, the group has ended. The next message of the same conversation opens a new group,
   numbered from 0.
3. A message's number is in its fact, so erasing an earlier message renumbers none (guarantee 1).
4. A message may carry the conversation's title; the newest one counts. So a title is erased with the messages.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Annotated, Any, ClassVar, Literal

from pydantic import Field

from mnemolog.domain.aggregates.memory import owner_mark
from mnemolog.domain.aggregates.state import (
    Decision,
    DecisionContext,
    Delta,
    Draft,
    Ended,
    GroupState,
    Owned,
    StateReader,
    Written,
)
from mnemolog.domain.erasure import ranges
from mnemolog.domain.values.fact import Fact
from mnemolog.domain.values.outcomes import Reason, Rejected
from mnemolog.domain.values.rules import BATCH_LIMIT
from mnemolog.domain.values.schema import Command, Id, Instant, Json, Name, Part, Payload, Target, sent
from mnemolog.domain.values.streams import own_id, stream, tenant_of

MessageRole = Literal["USER", "ASSISTANT", "SYSTEM", "TOOL"]
GIVEN_LIMIT = 100

# ---- commands --------------------------------------------------------------------------------------------------------


class Conversation(Target):
    """Which conversation a message belongs to."""

    agent: Name
    invoker: Name
    group: Name


class MessageTarget(Target):
    """A message by its id."""

    message: Id


class Given(Part):
    """A memory in one of its versions, or a message (version 1), that the writer of an answer was given."""

    id: Annotated[str, Field(pattern=r"^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$")]
    version: Annotated[int, Field(ge=1, lt=2**53)]


class NewMessage(Part):
    """A message as the caller sent it.

    `created`: when it was said, if it comes from another system. `name`: its speaker. `title`: the conversation's title
    from now on. `given`: what its writer was given to answer with; an empty list records that there was nothing.
    """

    role: MessageRole
    content: Annotated[str, Field(min_length=1)]
    metadata: Json | None = None
    created: Instant | None = None
    name: Name | None = None
    title: Name | None = None
    given: Annotated[list[Given], Field(max_length=GIVEN_LIMIT)] | None = None


class AddMessage(Command):
    """Add a message to its group, opening the group if need be."""

    TYPE: ClassVar[str] = "message.add-message.v1"
    target: Conversation
    parts: Annotated[tuple[NewMessage], Field(strict=False)]


class AddMessages(Command):
    """Add several messages to their group in this order: all of them or none."""

    TYPE: ClassVar[str] = "message.add-messages.v1"
    target: Conversation
    parts: Annotated[tuple[NewMessage, ...], Field(strict=False, min_length=1, max_length=BATCH_LIMIT)]


class DeleteConversation(Command):
    """Erase the first messages of a group, as many as one command may take; repeated until none is left."""

    TYPE: ClassVar[str] = "message.delete-conversation.v1"
    target: Conversation
    parts: Annotated[tuple[()], Field(strict=False)] = ()


class DeleteMessage(Command):
    """Erase a message."""

    TYPE: ClassVar[str] = "message.delete-message.v1"
    target: MessageTarget
    parts: Annotated[tuple[()], Field(strict=False)] = ()


# ---- facts -----------------------------------------------------------------------------------------------------------


class MessageAdded(Payload):
    """A message was added; `number` is its place in the conversation."""

    TYPE: ClassVar[str] = "message.message-added.v1"
    agent: str
    invoker: str
    group: str
    number: int
    role: str
    content: str
    metadata: Json | None = None
    created: str | None = None
    name: str | None = None
    title: str | None = None
    given: list[Given] | None = None


class MessageErased(ranges.Erased):
    """A message is gone; `next` numbers the next one, `live` counts those left."""

    TYPE: ClassVar[str] = "message.erased.v1"
    next: int
    live: int


# ---- fold ------------------------------------------------------------------------------------------------------------


def evolve(seen: StateReader, state: GroupState | None, fact: Fact, delta: Delta) -> GroupState | Ended:
    """Return the group after one more fact, and index its name and the message's id."""
    state = state or GroupState()
    match fact.payload:
        case MessageAdded(agent=agent, invoker=invoker, group=group, number=number):
            name = name_mark(seen, fact.tenant, agent, invoker, group)
            delta.keys[name] = fact.stream
            delta.groups[message_of(fact.subject)] = fact.stream
            owner = owner_mark(seen, fact.tenant, agent, invoker)
            delta.owned[owner, fact.ordinal] = Owned(fact.ordinal, fact.stream, fact.subject)
            return GroupState(name=name, next=number + 1, live=state.live + 1, owner=owner)
        case MessageErased(took=took, ended=ended, next=following, live=live):
            for gone in took:
                delta.groups[message_of(gone.subject)] = None
                if state.owner:
                    delta.owned[state.owner, gone.ordinal] = None
            if not ended:
                return GroupState(name=state.name, next=following, live=live, owner=state.owner)
            if state.name:
                delta.keys[state.name] = None
            return Ended()
        case _:
            return state


def name_mark(seen: StateReader, tenant: str, agent: str, invoker: str, group: str) -> bytes:
    """Return the mark of a conversation's name."""
    return seen.mark("group", tenant, agent, invoker, group)


def entry(message: str) -> str:
    """Return the subject of a message's facts."""
    return f"message/{message}"


def message_of(subject: str) -> str:
    """Return the message's id from the subject of its facts."""
    return subject.removeprefix("message/")


# ---- decide ----------------------------------------------------------------------------------------------------------


def add(seen: StateReader, case: DecisionContext, command: AddMessage | AddMessages) -> Decision:
    """Number the messages after the last one that their group ever had."""
    target = command.target
    name = group_of(seen, case, target)
    found = seen.stream(name) if name else None
    number = found.body.next if found and isinstance(found.body, GroupState) else 0
    name = name or stream(case.tenant, "group", case.new_id(0))
    whose: dict[str, Any] = {"agent": target.agent, "invoker": target.invoker, "group": target.group}
    return [
        Draft(name, entry(case.new_id(nth)), MessageAdded(**whose, number=number + nth, **sent(part)), part=nth)
        for nth, part in enumerate(command.parts)
    ]


def delete_all(seen: StateReader, case: DecisionContext, command: DeleteConversation) -> Decision:
    """Erase the messages of a conversation, as many as one command may erase."""
    name = group_of(seen, case, command.target)
    found = seen.stream(name) if name else None
    if name is None or found is None or not isinstance(found.body, GroupState):
        return no_conversation()
    written, _ = ranges.reach(seen, name, None)
    if not written or ranges.is_erased(seen, found.body.owner, written[-1].ordinal):
        return no_conversation()
    return [purged(seen, case, name, written)]


def group_of(seen: StateReader, case: DecisionContext, talk: Conversation) -> str | None:
    """Return the stream of a conversation, None where it has no message."""
    return seen.key(name_mark(seen, case.tenant, talk.agent, talk.invoker, talk.group))


def delete(seen: StateReader, case: DecisionContext, command: DeleteMessage) -> Decision:
    """Erase one message: a single fact, as messages are never updated."""
    found = readable(seen, case, command.target.message)
    if found is None:
        return missing()
    name, written = found
    return [purged(seen, case, name, written)]


def readable(seen: StateReader, case: DecisionContext, message: str) -> tuple[str, Sequence[Written]] | None:
    """Return a visible message's stream and its facts, as erasing it needs them; else None."""
    name = seen.group_of(message)
    found = seen.stream(name) if name and tenant_of(name) == case.tenant else None
    if not name or found is None or not isinstance(found.body, GroupState):
        return None
    written, _ = ranges.reach(seen, name, entry(message))
    return None if ranges.is_erased(seen, found.body.owner, written[0].ordinal) else (name, written)


def purged(seen: StateReader, case: DecisionContext, name: str, written: Sequence[Written]) -> Draft:
    """Return the draft that erases some messages of a group."""
    found = seen.stream(name)
    state = found.body if found and isinstance(found.body, GroupState) else GroupState()
    live = state.live - len(written)
    subject = written[0].subject if len(written) == 1 else own_id(name)
    took = ranges.took(seen, case, written)
    return Draft(name, subject, MessageErased(took=took, ended=live == 0, next=state.next, live=live))


def no_conversation() -> Rejected:
    """Return the rejection for a conversation that does not exist, that is, has no messages."""
    return Rejected(Reason.NOT_FOUND, "there is no conversation of this name, user and agent")


def missing() -> Rejected:
    """Return the rejection for a message that does not exist."""
    return Rejected(Reason.NOT_FOUND, "there is no message with this id")

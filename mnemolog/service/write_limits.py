"""Limit what a credential can write if it has a role such as `appender`, or is restricted to one agent.

The guard calls this for every command, whichever route it came from. Unknown commands are refused by default, so
limited credentials cannot use a new command until it is classified here.
"""

from __future__ import annotations

from mnemolog.domain.aggregates.memory import AddMemory, MemoryTarget, Owner, PutMemory
from mnemolog.domain.aggregates.message import AddMessage, AddMessages, Conversation, MessageTarget
from mnemolog.domain.aggregates.named_session import AddEvent
from mnemolog.domain.aggregates.session_commands import AppendEvents, CreateSession
from mnemolog.domain.aggregates.space import CreateSpace
from mnemolog.domain.codec import Envelope
from mnemolog.domain.erasure.ranges import ThingTarget
from mnemolog.domain.ports.queries import Filter, ThingKind
from mnemolog.domain.values.schema import Command
from mnemolog.projections.provenance import Provenance
from mnemolog.projections.queries import StoreQueries
from mnemolog.service.context import Principal
from mnemolog.service.errors import not_found_error

_PUBLISHED = (AddMemory, PutMemory, AddMessage, AddMessages, AddEvent)
"""The commands that correspond to the four plain event types. `Publisher` sends those events as these commands."""


def limit_to_adding(principal: Principal, command: Command) -> Command:
    """Check a command against the credential's limiting roles, and return the command to send.

    An appender's `PutMemory` is changed so that it cannot overwrite an existing memory. Raises ServiceError if the
    command does more than add data.
    """
    if not isinstance(command, _PUBLISHED):
        principal.refuse_limit("publisher")
    # Learning and imports also add data, but they do not count as only adding, because they can change existing
    # memories.
    principal.require_writing(only_adds=command.ADDS and command.SENDER == "agent")
    if not (isinstance(command, PutMemory) and principal.has_limit("appender")):
        return command

    # Set the expected version to 0, so that the sequencer rejects the command if the key already exists.
    principal.require_writing(only_adds=not command.target.expected)
    return command.model_copy(update={"target": command.target.model_copy(update={"expected": 0})})


async def protect_title(queries: StoreQueries, principal: Principal, envelope: Envelope) -> Envelope:
    """Mark an appender's messages for rejection if they would change the title of an existing conversation.

    The title is checked here, because only the views have it. The rejection is left to the sequencer, because only it
    can recognise a retry, which must succeed even if somebody has renamed the conversation since the first attempt.
    """
    command = envelope.command
    if not (isinstance(command, AddMessage | AddMessages) and principal.has_limit("appender")):
        return envelope

    names = command.target.agent, command.target.invoker, command.target.group
    titles = {part.title for part in command.parts if part.title is not None}
    if not titles or titles == {await queries.title(principal.tenant, *names)}:
        return envelope
    if not await queries.messages(principal.tenant, Filter(*names), 0, 1):
        return envelope
    return envelope._replace(extras={**(envelope.extras or {}), "keeps_title": True})


async def require_own_agent(
    provenance: Provenance, principal: Principal, command: Command, *, may_be_gone: bool
) -> None:
    """Raise ServiceError unless a command writes only as the token's agent.

    `may_be_gone` allows an id that no longer exists, so that a deletion can be retried.
    """

    async def read_agents(kind: ThingKind, identifier: str) -> list[str | None]:
        read = provenance.read_memories if kind == "memory" else provenance.read_messages
        rows = await read(principal.tenant, [identifier])
        if not (rows or may_be_gone):
            raise not_found_error(kind)
        return [row["agent"] for row in rows]

    agents: list[str | None]
    match command.target:
        case Owner(agent=agent) | Conversation(agent=agent):
            agents = [agent]
        case MemoryTarget(memory=identifier) | ThingTarget(kind="memory", id=identifier):
            agents = await read_agents("memory", identifier)
        case MessageTarget(message=identifier) | ThingTarget(kind="message", id=identifier):
            agents = await read_agents("message", identifier)
        case _:
            agents = _list_session_agents(command)

    for name in agents:
        principal.require_agent(name)


def _list_session_agents(command: Command) -> list[str | None]:
    """Return the agents that a session command writes events as. A None entry means that it changes shared data."""
    match command:
        case AddEvent():
            return [event.agent for event in command.parts]
        case AppendEvents():
            return [event.emitter.id for event in command.parts if event.emitter.type == "agent" and event.emitter.id]
        case CreateSpace() | CreateSession():
            return []
        case _:
            return [None]

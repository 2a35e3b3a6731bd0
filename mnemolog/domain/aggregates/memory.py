"""A memory: a text that an agent keeps about a user (the `invoker`), in a stream of its own.

1. `DeleteMemory` erases. If a memory has more facts than one command may erase, `MemoryDeleted` hides it first, and the
   retention worker erases it in steps.
2. A caller may give a memory a key. `PutMemory` replaces the memory with that key, or adds one. All memories of an
   owner have one writer, so a key never names two live memories; deletion frees the key.
3. A memory's version is the number of its facts, beginning with 1. A write that expects another version (`expected`, 0
   for no memory) is refused.
"""

from __future__ import annotations

from typing import Annotated, ClassVar, Self

from pydantic import Field, model_validator

from mnemolog.domain.aggregates.state import (
    Decision,
    DecisionContext,
    Delta,
    Draft,
    Ended,
    MemoryState,
    Owned,
    StateReader,
)
from mnemolog.domain.erasure import ranges
from mnemolog.domain.values.fact import Fact
from mnemolog.domain.values.outcomes import Reason, Rejected
from mnemolog.domain.values.schema import Command, Id, Instant, Json, Name, Part, Payload, Target, sent
from mnemolog.domain.values.streams import own_id, stream

SeenVersion = Annotated[int, Field(ge=0)]
_HIDDEN = 1_000
"""The most unfinished erasures of one owner that are looked up; in practice there are far fewer."""

# ---- commands --------------------------------------------------------------------------------------------------------


class Owner(Target):
    """Whose memory it is."""

    agent: Name
    invoker: Name


class Keyed(Owner):
    """An owner's memory with this key. `expected`: the version that the caller saw last."""

    key: Name
    expected: SeenVersion | None = None


class MemoryTarget(Target):
    """A memory by its id. `expected`: the version that the caller saw last; without it, the last writer wins."""

    memory: Id
    expected: SeenVersion | None = None


class NewMemory(Part):
    """A memory as the caller sent it. `created`: when it was first known, if it comes from another system."""

    content: Annotated[str, Field(min_length=1)]
    metadata: Json | None = None
    created: Instant | None = None


class MemoryChange(Part):
    """What to replace; a missing field stays as it is."""

    content: Annotated[str, Field(min_length=1)] = ""
    metadata: Json | None = None

    @model_validator(mode="after")
    def _something(self) -> Self:
        if not self.model_fields_set:
            message = "give content or metadata to change"
            raise ValueError(message)
        return self


class AddMemory(Command):
    """Store a text."""

    TYPE: ClassVar[str] = "memory.add-memory.v1"
    target: Owner
    parts: Annotated[tuple[NewMemory], Field(strict=False)]


class PutMemory(Command):
    """Store a text under a key; it replaces the memory with this key."""

    TYPE: ClassVar[str] = "memory.put-memory.v1"
    target: Keyed
    parts: Annotated[tuple[NewMemory], Field(strict=False)]


class UpdateMemory(Command):
    """Replace a memory's text or metadata."""

    TYPE: ClassVar[str] = "memory.update-memory.v1"
    target: MemoryTarget
    parts: Annotated[tuple[MemoryChange], Field(strict=False)]


class DeleteMemory(Command):
    """Erase a memory."""

    TYPE: ClassVar[str] = "memory.delete-memory.v1"
    target: MemoryTarget
    parts: Annotated[tuple[()], Field(strict=False)] = ()


# ---- facts -----------------------------------------------------------------------------------------------------------


class MemoryAdded(Payload):
    """A memory was added."""

    TYPE: ClassVar[str] = "memory.memory-added.v1"
    agent: str
    invoker: str
    content: str
    metadata: Json | None = None
    created: str | None = None
    key: str | None = None


class MemoryUpdated(Payload):
    """Fields of a memory were replaced."""

    TYPE: ClassVar[str] = "memory.memory-updated.v1"
    content: str = ""
    metadata: Json | None = None


class MemoryDeleted(Payload):
    """A memory is hidden until its facts are erased."""

    TYPE: ClassVar[str] = "memory.memory-deleted.v1"


class MemoryErased(ranges.Erased):
    """Facts of a memory were erased."""

    TYPE: ClassVar[str] = "memory.erased.v1"


# ---- fold ------------------------------------------------------------------------------------------------------------


def evolve(seen: StateReader, state: MemoryState | None, fact: Fact, delta: Delta) -> MemoryState | Ended:
    """Return the memory after one more fact. Earlier facts may be missing; the state is empty at first."""
    # A second `MemoryAdded` is of an id made twice: its command was repeated behind the window, by a clock set back.
    if state and state.owner and isinstance(fact.payload, MemoryAdded | MemoryDeleted | MemoryErased):
        delta.owned[state.owner, state.ordinal] = None
        if state.key:
            delta.owned[state.key, state.ordinal] = None
    match fact.payload:
        case MemoryAdded(agent=agent, invoker=invoker, key=text):
            owner = owner_mark(seen, fact.tenant, agent, invoker)
            delta.owned[owner, fact.ordinal] = Owned(fact.ordinal, fact.stream, fact.subject)
            key = b"" if text is None else key_mark(seen, fact.tenant, agent, invoker, text)
            if key:
                delta.owned[key, fact.ordinal] = Owned(fact.ordinal, fact.stream, fact.subject)
            return MemoryState(owner=owner, ordinal=fact.ordinal, key=key)
        case MemoryDeleted():
            return (state or MemoryState())._replace(deleted=True)
        case MemoryErased(ended=True):
            return Ended()
        case MemoryErased():
            return MemoryState(deleted=True)
        case _:
            return state or MemoryState()


def owner_mark(seen: StateReader, tenant: str, agent: str, invoker: str) -> bytes:
    """Return the keyed hash that stands for an agent and invoker in the state."""
    return seen.mark("owner", tenant, agent, invoker)


def key_mark(seen: StateReader, tenant: str, agent: str, invoker: str, key: str) -> bytes:
    """Return the mark of a memory's key."""
    return seen.mark("memory", tenant, agent, invoker, key)


# ---- decide ----------------------------------------------------------------------------------------------------------


def add(seen: StateReader, case: DecisionContext, command: AddMemory) -> Decision:
    """Add a memory. It is never rejected, as each memory has an id and a stream of its own."""
    del seen
    identifier = case.new_id(0)
    payload = MemoryAdded(agent=command.target.agent, invoker=command.target.invoker, **sent(command.parts[0]))
    return [Draft(stream(case.tenant, "memory", identifier), identifier, payload, part=0)]


def put(seen: StateReader, case: DecisionContext, command: PutMemory) -> Decision:
    """Replace text and metadata of the memory with this key, or add a new one."""
    target, (new,) = command.target, command.parts
    # There can be several only while an erasure of the owner is not finished.
    rows = seen.owned(key_mark(seen, case.tenant, target.agent, target.invoker, target.key), _HIDDEN)
    name = next((row.stream for row in reversed(rows) if live(seen, row.stream) is not None), None)
    if refusal := lost_update(seen, name, target.expected):
        return refusal
    if name is not None:
        return [Draft(name, own_id(name), MemoryUpdated(content=new.content, metadata=new.metadata), part=0)]
    identifier = case.new_id(0)
    payload = MemoryAdded(agent=target.agent, invoker=target.invoker, key=target.key, **sent(new))
    return [Draft(stream(case.tenant, "memory", identifier), identifier, payload, part=0)]


def lost_update(seen: StateReader, name: str | None, expected: int | None) -> Rejected | None:
    """Return a rejection if the memory's version is not the expected one; `name` is None if there is no memory."""
    found = seen.stream(name) if name else None
    version = found.head.version if found else 0
    if expected is None or expected == version:
        return None
    now = f"has version {version} now" if version else "is not there"
    detail = f"this memory {now}, and not version {expected}: read it again, then decide anew"
    return Rejected(Reason.VERSION_MISMATCH, detail, own_id(name) if name else None)


def update(seen: StateReader, case: DecisionContext, command: UpdateMemory) -> Decision:
    """Replace the given fields. The last writer wins, unless the command names an expected version."""
    name = stream(case.tenant, "memory", command.target.memory)
    if live(seen, name) is None:
        return missing()
    if refusal := lost_update(seen, name, command.target.expected):
        return refusal
    return [Draft(name, command.target.memory, MemoryUpdated(**sent(command.parts[0])), part=0)]


def delete(seen: StateReader, case: DecisionContext, command: DeleteMemory) -> Decision:
    """Erase at once what fits into one command; hide the rest first."""
    name = stream(case.tenant, "memory", command.target.memory)
    if live(seen, name) is None:
        return missing()
    return lost_update(seen, name, command.target.expected) or purge(seen, case, name)


def purge(seen: StateReader, case: DecisionContext, name: str) -> Decision:
    """Erase a live memory, or hide it if it has too many facts for one command."""
    if not ranges.reach(seen, name, None)[1]:
        return [Draft(name, own_id(name), MemoryDeleted())]
    return [purged(seen, case, name)[0]]


def erase(seen: StateReader, case: DecisionContext, command: ranges.EraseRange) -> Decision:
    """Erase the next range of a hidden memory."""
    name = stream(case.tenant, "memory", command.target.id)
    found = seen.stream(name)
    if found is None or not isinstance(found.body, MemoryState):
        return missing()
    if not (found.body.deleted or ranges.is_erased(seen, found.body.owner, found.body.ordinal)):
        return ranges.not_hidden()
    return [purged(seen, case, name, ranges.room(command.target))[0]]


def purged(seen: StateReader, case: DecisionContext, name: str, room: int | None = None) -> tuple[Draft, int]:
    """Return the draft that erases a memory's first facts, at most `room` if given, and their number."""
    written, all_of_it = ranges.reach(seen, name, None)
    some = written[:room]
    ended = all_of_it and len(some) == len(written)
    return Draft(name, own_id(name), MemoryErased(took=ranges.took(seen, case, some), ended=ended)), len(some)


def live(seen: StateReader, name: str) -> MemoryState | None:
    """Return the state of a memory that readers can see, else None."""
    found = seen.stream(name)
    if found is None or not isinstance(found.body, MemoryState) or found.body.deleted:
        return None
    return None if ranges.is_erased(seen, found.body.owner, found.body.ordinal) else found.body


def missing() -> Rejected:
    """Return the rejection for a memory that does not exist."""
    return Rejected(Reason.NOT_FOUND, "there is no memory with this id")

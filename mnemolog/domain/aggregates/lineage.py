"""A lineage: learned memories that replaced one another, such as "lives in Berlin", "in Lisbon", "in Rome".

Each member that is neither undone nor erased is replaced by the next such member. Every decision that changes a member
ends with `settle_lineages`, so members can be undone, brought back and erased in any order.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

from mnemolog.domain.aggregates import memory
from mnemolog.domain.aggregates.state import Draft, MemoryState, StateReader
from mnemolog.domain.values.streams import own_id

LINEAGE_LIMIT = 200
"""The most members, so that one command can erase them all."""

Changed = Mapping[str, MemoryState | None]
"""By stream, the states of memories after a decision's drafts; None for those that it erases."""


def read_members(seen: StateReader, lineage: str) -> dict[str, MemoryState]:
    """Return the members by stream, oldest first; none for the empty lineage of a memory that was not learned."""
    rows = seen.list_owned(memory.lineage_mark(seen, lineage), LINEAGE_LIMIT) if lineage else ()
    return {row.stream: state for row in rows if (state := memory.live(seen, row.stream))}


def find_predecessors(members: Mapping[str, MemoryState], name: str) -> list[str]:
    """Return the members that one has replaced, directly or not, newest first."""
    found = [name]
    for other, state in reversed(list(members.items())):
        if state.retired == "replaced" and state.successor == own_id(found[-1]):
            found.append(other)
    return found[1:]


def settle(members: Changed) -> Iterator[Draft]:
    """Yield the facts that bring one lineage in order. What a caller has edited or restored is never retired."""
    standing = [(name, state) for name, state in members.items() if state and state.retired != "undone"]
    successors = [own_id(name) for name, _ in standing[1:]]
    for (name, state), successor in zip(standing, [*successors, ""], strict=False):
        replaceable = state.retired == "replaced" or not (state.retired or state.edited or state.kept)
        if not replaceable or state.successor == successor:
            continue
        if successor:
            yield Draft(name, own_id(name), memory.MemoryRetired(why="replaced", by=successor))
        else:
            yield Draft(name, own_id(name), memory.MemoryRestored(instead_of=state.successor))


def settle_lineages(seen: StateReader, changed: Changed) -> Sequence[Draft]:
    """Return the facts that bring the lineages of changed memories in order."""
    lineages = dict.fromkeys(state.lineage for name in changed if (state := memory.live(seen, name)))
    drafts: list[Draft] = []
    for lineage in lineages:
        drafts += settle({name: changed.get(name, state) for name, state in read_members(seen, lineage).items()})
    return drafts

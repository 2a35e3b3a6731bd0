"""Predict which older memories an erasure makes current again.

If "lives in Hamburg" is erased along with a message, the "lives in Berlin" that it replaced comes back. The prediction
applies the sequencer's own rules to lineages that are read from the views, one command at a time.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Mapping, Sequence
from typing import cast

from mnemolog.domain.aggregates import lineage, verdicts
from mnemolog.domain.aggregates.memory import MemoryRetired, apply_change, hash_lineage
from mnemolog.domain.aggregates.state import MemoryState, Owned, StateReader, Stream, StreamHead
from mnemolog.domain.ports.queries import MemoryRow, MessageRow, is_current, list_lineages, make_state
from mnemolog.domain.values.rules import Rules
from mnemolog.domain.values.streams import stream
from mnemolog.service.ports import Ports

_RULES = Rules()


async def find_restored(
    ports: Ports,
    tenant: str,
    messages: Iterable[MessageRow],
    memories: Sequence[MemoryRow],
    learned: Sequence[MemoryRow] = (),
) -> list[MemoryRow]:
    """Predict which older memories become current if we erase `messages` and then `memories`, oldest first.

    The `learned` memories are erased along with their conversation, so the memories that they replaced are kept.
    """
    batches = [learned]
    for message in messages:
        await asyncio.sleep(0)  # Let other tasks run, since short reads never yield.
        batches.append(await ports.provenance.find_erased_with(tenant, message))
    lineages = _Lineages(
        tenant, await _read_lineages(ports, tenant, [row for rows in (*batches, memories) for row in rows])
    )

    for batch in batches:
        await asyncio.sleep(0)
        lineages.erase_with_source(batch)
    for memory in memories:
        await asyncio.sleep(0)
        lineages.erase_with_predecessors(memory)
    return lineages.list_restored(ports.clock())


async def _read_lineages(ports: Ports, tenant: str, memories: Sequence[MemoryRow]) -> dict[str, Sequence[MemoryRow]]:
    """Read the lineages (chains of replacements) of these memories, and every lineage that overlaps with them."""
    members: dict[str, Sequence[MemoryRow]] = {}
    queue = list(memories)
    # We append to the queue while iterating over it.
    for row in queue:
        await asyncio.sleep(0)
        for identifier in list_lineages(row):
            if identifier not in members:
                members[identifier] = await ports.provenance.read_lineage(tenant, identifier)
                queue += members[identifier]
    return members


class _Lineages:
    """An in-memory copy of some lineages (chains of replaced memories), on which an erasure can be simulated.

    It implements the methods of `StateReader` that the lineage rules need.
    """

    def __init__(self, tenant: str, members: Mapping[str, Sequence[MemoryRow]]) -> None:
        self._tenant = tenant
        self._reader = cast("StateReader", self)
        self._rows = {self._name(row): row for rows in members.values() for row in rows}
        self._states: dict[str, MemoryState] = {name: make_state(row) for name, row in self._rows.items()}
        self._index = {
            hash_lineage(self._reader, identifier): [Owned(0, self._name(row), "") for row in rows]
            for identifier, rows in members.items()
        }

    def hash(self, *parts: str) -> bytes:
        return "/".join(parts).encode()

    def stream(self, name: str) -> Stream | None:
        return Stream(StreamHead(0, b"", 0), self._states[name]) if name in self._states else None

    def list_owned(self, owner: bytes, limit: int) -> Sequence[Owned]:
        return self._index.get(owner, [])[:limit]

    def erase_with_source(self, memories: Iterable[MemoryRow]) -> None:
        self._erase([name for name in map(self._name, memories) if name in self._states])

    def erase_with_predecessors(self, memory: MemoryRow) -> None:
        name = self._name(memory)
        if name in self._states:
            self._erase([name, *lineage.find_predecessors(self._reader, name, self._states[name], _RULES)])

    def list_restored(self, now: int) -> list[MemoryRow]:
        current = [self._rows[name] for name, state in self._states.items() if state.is_current(now)]
        return sorted((row for row in current if not is_current(row, now)), key=lambda row: (row["created"], row["id"]))

    def _erase(self, names: Sequence[str]) -> None:
        """Simulate erasing these memories, by making the same state changes as `purge_many`."""
        staying_retired = verdicts.find_staying_retired(self._reader, names, _RULES)
        removed = {name: apply_change(state, MemoryRetired(why="removed")) for name, state in staying_retired.items()}
        drafts = lineage.settle_lineages(self._reader, {**dict.fromkeys(names), **removed}, _RULES)

        self._states |= removed
        for draft in drafts:
            self._states[draft.stream] = apply_change(self._states[draft.stream], draft.payload)
        for name in names:
            self._states.pop(name, None)

    def _name(self, row: MemoryRow) -> str:
        return stream(self._tenant, "memory", row["id"])

"""Find shared memories that must be kept because they were in the prompts of a user under a legal hold.

These memories are in a different slot from the hold and the answer, so no sequencer can check them. Retention and
erasure consult this module first. The cost depends only on the number of messages of users under a hold.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable
from typing import NamedTuple

from mnemolog.domain.ports.storage import Row, Store
from mnemolog.domain.sharing import SHARED
from mnemolog.domain.values.ids import partition_of, slot_in
from mnemolog.projections.person_records import RecordFinder
from mnemolog.projections.views import keys

_ROWS_AT_ONCE = 500


class Evidence(NamedTuple):
    """A shared memory, its creation time (µs), and the users whose holds protect it."""

    id: str
    agent: str
    created: int
    holders: set[str]


async def find_evidence(store: Store, partitions: int, tenant: str) -> list[Evidence]:
    """Return all of a tenant's shared memories that a legal hold protects, including retired ones."""
    finder = RecordFinder(store, partitions)
    holds_and_erasures = finder.scan_new(keys.index("persons", tenant), {})
    held_users = {row["user"] async for row in holds_and_erasures if row["what"] == "hold"}

    holders: dict[str, set[str]] = defaultdict(set)
    for user in held_users:
        async for message in finder.scan_new(keys.by_invoker("messages", tenant, user), {}):
            for given in message.get("given") or ():
                holders[given["id"]].add(user)

    return [
        Evidence(row["id"], row["agent"], row["created"], holders[row["id"]])
        for row in await _read_memories(store, partitions, tenant, holders)
        if row.get("invoker") == SHARED
    ]


async def _read_memories(store: Store, partitions: int, tenant: str, ids: Iterable[str]) -> list[Row]:
    """Return the memory rows for these ids, skipping ids that are not memories."""
    keys_by_partition = defaultdict(list)
    for identifier in ids:
        keys_by_partition[partition_of(slot_in(identifier), partitions)].append(keys.memory(tenant, identifier))

    rows: list[Row] = []
    for partition, row_keys in keys_by_partition.items():
        for start in range(0, len(row_keys), _ROWS_AT_ONCE):
            rows += filter(None, await store.rows(partition, row_keys[start : start + _ROWS_AT_ONCE]))
    return rows

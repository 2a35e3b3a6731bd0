"""Track soft-deleted data until it is erased. Each entity has one row, ordered by deletion time.

1. The retention worker uses this view to find data that is due for erasure. Operators use it to monitor the backlog.
2. `OwnerErased` hides rows at once, but they are removed later, in batches. So every read of memories and messages
   first looks up the unfinished erasures, and filters out the rows that they hide.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from typing import TypeVar

from mnemolog.domain.erasure import owner
from mnemolog.domain.erasure.owner import ErasedBelow, OwnerClosed, OwnerErased
from mnemolog.domain.ports.storage import Row, Store
from mnemolog.domain.values.fact import Fact
from mnemolog.domain.values.streams import own_id
from mnemolog.domain.values.view_ops import Drop, Op, Put, Rank
from mnemolog.projections.views import keys

_T = TypeVar("_T")


def view(fact: Fact) -> Sequence[Op]:
    """Return the view changes for a fact of an owner's erasure."""
    identifier = own_id(fact.stream)
    key = keys.owner(fact.tenant, identifier)
    match fact.payload:
        case OwnerErased(agent=agent, invoker=invoker):
            row = {"id": identifier, "agent": agent, "invoker": invoker, "below": fact.payload.bound(fact.ordinal)}
            index = keys.index("erased-owners", fact.tenant)
            return [Put(key, row), Rank(key, "tenant", index, fact.ordinal), *list_as_hidden(fact, "owner")]
        case OwnerClosed():
            return [Drop(key), Drop(keys.hidden_key(fact.tenant, "owner", identifier)), *list_finished(fact, "owner")]
        case _:
            return []


def list_as_hidden(fact: Fact, kind: str, entry: str = "") -> Sequence[Op]:
    """Return the view changes that queue a hidden stream or entry for erasure."""
    identifier = own_id(fact.stream)
    key = keys.hidden_key(fact.tenant, kind, identifier, entry)
    row = {"tenant": fact.tenant, "kind": kind, "id": identifier, "entry": entry, "since": fact.time}
    return [
        Put(key, row),
        Rank(key, "hidden", keys.HIDDEN, fact.time),
        Rank(key, "kind", keys.index("hidden", fact.tenant, kind), fact.time),
    ]


def list_finished(fact: Fact, kind: str, thing_count: int | None = None) -> Sequence[Op]:
    """Return the view changes that record a finished erasure. The row is permanent and does not identify the user."""
    key = keys.erasure(fact.tenant, own_id(fact.stream))
    row = {"id": own_id(fact.stream), "kind": kind, "time": fact.time, "actor": fact.actor, "things": thing_count}
    return [
        Put(key, row | {"offset": fact.offset}),
        Rank(key, "tenant", keys.index("erasures", fact.tenant), fact.time),
    ]


async def erased_owners(store: Store, partitions: Sequence[int], tenant: str) -> ErasedBelow:
    """Look up the unfinished erasures that hide some of a tenant's memories and messages.

    Call this before reading the rows. If an erasure finishes in between, its rows will already be gone.
    """
    index = keys.index("erased-owners", tenant)
    if len(partitions) == 1:  # every search takes this path, so avoid creating a task
        pages = [await store.page(partitions[0], index)]
    else:
        pages = await asyncio.gather(*(store.page(partition, index) for partition in partitions))
    return owner.erased_below(row for page in pages for _, _, row in page)


async def read_guarded(
    store: Store, partition: int, tenant: str, read: Callable[[], Awaitable[_T]]
) -> tuple[ErasedBelow, _T]:
    """Call `read` and look up the partition's unfinished erasures in a single round trip."""
    return await store.read_in_order(lambda: erased_owners(store, [partition], tenant), read)


async def read_visible(store: Store, partition: int, tenant: str, row_keys: Sequence[str]) -> list[Row | None]:
    """Return memory or message rows in order, with None for those that are missing or hidden by an erasure."""
    if not row_keys:
        return []
    erased_below, rows = await read_guarded(store, partition, tenant, lambda: store.rows(partition, row_keys))
    return [row if row and "id" in row and owner.is_visible(row, erased_below) else None for row in rows]

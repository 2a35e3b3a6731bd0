"""List the tenants in the views, so that an operator can find one that a publisher has mistyped."""

from __future__ import annotations

import asyncio
import json
from itertools import product
from typing import NamedTuple

from mnemolog.domain.ports.storage import Store
from mnemolog.projections.views import keys

_DATA_KINDS = ("memories", "messages", "spaces", "hidden")
"""The kinds of index that show whether a tenant has data. Events need none, as every event belongs to a space."""
_CREDENTIAL_KINDS = ("tokens", "clients", "keys")


class KnownTenants(NamedTuple):
    """The names of the tenants that have data, and of those that have a token, an OAuth client or a signing key."""

    with_data: set[str]
    with_credentials: set[str]


async def find_tenants(store: Store, partitions: int) -> KnownTenants:
    """Return the tenants in the views. Raises Unavailable.

    A subscriber, whose name has the form `provider/subscriber`, is reported under its provider's name.
    """

    async def find(kinds: tuple[str, ...]) -> set[str]:
        scans = (_scan(store, partition, kind) for partition, kind in product(range(partitions), kinds))
        return {tenant.partition("/")[0] for tenants in await asyncio.gather(*scans) for tenant in tenants}

    return KnownTenants(await find(_DATA_KINDS), await find(_CREDENTIAL_KINDS))


async def _scan(store: Store, partition: int, kind: str) -> list[str]:
    """Return the tenants that have an index of this kind. This takes one read per tenant, however many users it has."""
    tenants: list[str] = []
    after = ""
    while names := await store.names(partition, keys.prefix(kind), after=after, limit=1):
        # Parse only the JSON list at the start of the index name, because a user's name may follow it.
        (_, tenant, *_), _ = json.JSONDecoder().raw_decode(names[0][0])
        tenants.append(tenant)
        # Skip the tenant's other indexes. `["memories","acme"]` sorts after all the longer names of that tenant,
        # because "]" sorts after ",".
        after = keys.index(kind, tenant)
    return tenants

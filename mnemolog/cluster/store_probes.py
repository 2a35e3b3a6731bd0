"""Probe a worker's connections to Redis and Qdrant, so that an isolated worker can yield to its peers.

Probes use their own connections and cover all partitions, including those that the worker might take over.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager

from mnemolog.cluster.clients import app_name, redis
from mnemolog.domain.values.errors import Unavailable
from mnemolog.projections.redis_store.files import name_drop_flag
from mnemolog.projections.redis_store.plan import PartitionKeys
from mnemolog.projections.redis_store.reachability import find_unreachable
from mnemolog.projections.redis_store.transport import RedisTransport
from mnemolog.settings.settings import Settings
from mnemolog.workers.hosting.assignment import Probe
from mnemolog.workers.hosting.balancing import SHARED

_TIMEOUT_SECONDS = 4


@asynccontextmanager
async def open_redis_probe(settings: Settings) -> AsyncIterator[Probe]:
    """Provide a probe of each partition's node, and of the nodes that all partitions need."""
    app = app_name(settings)
    # In a Redis Cluster the key determines the node, so probe one key per partition and one shared key.
    partition_by_key = {PartitionKeys(app, "probe", p).checkpoint: p for p in range(settings.partitions)}
    partition_by_key[name_drop_flag(app)] = SHARED
    transport = RedisTransport(redis(settings), _TIMEOUT_SECONDS)

    async def probe() -> Mapping[int, str]:
        errors = await find_unreachable(transport, partition_by_key)
        unreachable = {partition_by_key[key]: error for key, error in errors.items()}
        try:
            await transport.ask(("PING",))  # The configured node may own no partition, but is needed for discovery.
        except Unavailable as error:
            unreachable[SHARED] = str(error)
        return unreachable

    try:
        yield probe
    finally:
        await transport.close()


@asynccontextmanager
async def open_vectors_probe(settings: Settings) -> AsyncIterator[Probe]:
    """Provide a probe of both stores that a `vectors` worker needs."""
    from mnemolog.cluster.qdrant import create_qdrant_client
    from mnemolog.projections.qdrant_index.client import Collection, resolve_alias

    client = create_qdrant_client(settings, _TIMEOUT_SECONDS)

    async def probe_qdrant() -> Mapping[int, str]:
        try:
            await resolve_alias(client, Collection(app_name(settings), "", 0))
        except Unavailable as error:
            return dict.fromkeys(range(settings.partitions), str(error))
        return {}

    async def probe() -> Mapping[int, str]:
        in_redis, in_qdrant = await asyncio.gather(probe_redis(), probe_qdrant())
        return {**in_redis, **in_qdrant}

    try:
        async with open_redis_probe(settings) as probe_redis:
            yield probe
    finally:
        await client.close()

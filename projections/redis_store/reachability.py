"""Find the keys that this process cannot reach. In a cluster, a single node may be unreachable."""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Iterable, Sequence

from mnemolog.domain.values.errors import Unavailable
from mnemolog.projections.redis_store.link import SlotMovedError
from mnemolog.projections.redis_store.transport import RedisNode, RedisTransport


async def find_unreachable(wire: RedisTransport, keys: Iterable[str]) -> dict[str, str]:
    """Return an error message for each unreachable key. This takes one round trip per node unless slots are moving."""
    errors: dict[str, str] = {}

    async def probe_key(key: str) -> None:
        try:
            await wire.ask(("EXISTS", key))
        except Unavailable as error:
            errors[key] = str(error)

    async def probe_node(node: RedisNode, node_keys: Sequence[str]) -> None:
        try:
            async with wire.link(node) as link:
                await link.ask(*(("EXISTS", key) for key in node_keys))
        except SlotMovedError:
            for key in node_keys:
                await probe_key(key)
        except Unavailable as error:
            errors.update(dict.fromkeys(node_keys, str(error)))

    keys_by_node = defaultdict(list)
    for key in keys:
        (node,) = wire.nodes([key])
        keys_by_node[node].append(key)

    await asyncio.gather(*map(probe_node, keys_by_node, keys_by_node.values()))
    return errors

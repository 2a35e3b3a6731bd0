"""List the masters of a Redis Cluster."""

from __future__ import annotations

from mnemolog.projections.redis_store.link import Link

_ABSENT = frozenset({"fail", "handshake", "noaddr"})


async def list_masters(link: Link) -> list[tuple[str, int]]:
    """Return each master's host and port, or [] for a standalone Redis. An empty host means the configured host.

    Live masters without slots are included, because their files may still contain migrated rows.
    """
    if (await link.read_info("cluster")).get("cluster_enabled") != "1":
        return []
    slot_ranges, nodes = await link.ask(("CLUSTER", "SLOTS"), ("CLUSTER", "NODES"))

    addresses = {}
    for line in nodes.decode().splitlines():  # "07c37dfe… 10.0.0.4:6379@16379 myself,master - 0 …"
        node_id, address, flags, *_ = line.split()
        if "master" in flags.split(",") and _ABSENT.isdisjoint(flags.split(",")):
            host, _, port = address.partition("@")[0].rpartition(":")
            addresses[node_id] = host, int(port)

    # Prefer the addresses from CLUSTER SLOTS, since only they include the host names that clients should use.
    for _, _, (host, port, node_id, *_), *_ in slot_ranges:
        addresses[node_id.decode()] = (host or b"").decode(), port
    return sorted(set(addresses.values()))

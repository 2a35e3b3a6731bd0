"""Measure the store's memory usage on Redis, or its disk usage on Kvrocks.

1. In a cluster, the fullest node is reported.
2. Measurements are cached for 0.1 seconds, and concurrent callers share a request. `measure_room` reuses one for two
   seconds if there is too much free space to fill in that time.
3. If the server does not respond, the last measurement is used. If it rejects INFO, the usage is unknown.
4. Kvrocks erases data by compaction, which writes a second copy of its files, so its limit is half of the usable disk.
   During a compaction, the last measurement is used if there is one.
5. A large batch can fail well before the limit. Only its projector sees this, so it sets a flag that marks the store as
   full.
"""

from __future__ import annotations

import asyncio
import logging
import math
import time
from collections.abc import Mapping
from contextlib import suppress
from typing import Literal, NamedTuple

from mnemolog.domain.values.errors import StoreFull, Unavailable
from mnemolog.projections.redis_store.client import Client
from mnemolog.projections.redis_store.link import Link, Script
from mnemolog.projections.redis_store.plan import PartitionKeys
from mnemolog.projections.redis_store.transport import RedisTransport
from mnemolog.projections.redis_store.versions import FIRST

_log = logging.getLogger(__name__)
_CACHE_SECONDS = 0.1
_AMPLE_BYTES, _AMPLE_CACHE_SECONDS = 1 << 30, 2.0
_BACKOFF_SECONDS = 5.0
_WAIT_SECONDS = 1.0
"""How long callers wait for a measurement, counted from when it started."""
_DISCOVERY_SECONDS = 60.0
_LIMIT_NAMES = {"memory": "its memory", "disk": "the half of its disk that leaves room for an erasure's compaction"}
_NO_LIMIT = (
    "the state store does not report its limit, so mnemolog cannot warn before it is full, "
    "when all writes and erasures would fail; set maxmemory, or monitor the store yourself (docs/kafka/scaling.md)"
)
_STALLED = (
    "the state store is full: it has refused a projector's batch, so the views are stalled, and erasures and"
    " revocations wait behind it. Enlarge the store (Redis' maxmemory, or Kvrocks' disk); nothing is lost"
)
_STALL_FLAG_SECONDS = 30
"""The TTL of the flag that reports a stalled projector. The projector renews it on every retry."""
# The script starts with DEL, because Redis otherwise rejects its writes when out of memory.
_MARK_STALL = Script("redis.call('DEL', KEYS[1]); return redis.call('SET', KEYS[1], '1', 'EX', ARGV[1])")


class Usage(NamedTuple):
    """How many bytes a server uses, and how many it can use."""

    resource: Literal["memory", "disk"]
    used: int
    limit: int

    @property
    def ratio(self) -> float:
        """The used fraction of the limit."""
        return self.used / self.limit


class StoreCapacity:
    """Measures the store's free capacity. Use it from a single event loop."""

    def __init__(self, client: Client, app: str, partitions: int, full_percent: int) -> None:
        """The store is considered full at `full_percent` of its limit. Pass 0 to disable this."""
        self._wire = RedisTransport(client)
        self._keys = [PartitionKeys(app, FIRST, partition).checkpoint for partition in range(partitions)]
        self._full_percent = full_percent
        self._stall_key = f"{app}:stalled"
        self._is_stalled = False
        self._usage: Usage | None = None
        self._refresh: asyncio.Task[None] | None = None
        self._started_at = self._valid_until = self._discover_at = -math.inf
        self._has_warned = False
        self._has_warned_of_limit = False

    async def measure(self) -> Usage | None:
        """Return the usage of the fullest node, or None if it is unknown."""
        now = time.monotonic()
        if self._refresh is None or (self._refresh.done() and now >= self._valid_until):
            self._refresh = asyncio.create_task(self._refresh_usage(), name="mnemolog-capacity")
            self._started_at = now
        if not self._refresh.done():
            await asyncio.wait([self._refresh], timeout=max(0, self._started_at + _WAIT_SECONDS - now))

        if self._is_stalled:
            return Usage(self._usage.resource if self._usage else "memory", used=1, limit=1)
        return self._usage

    async def measure_room(self) -> float:
        """Return how many more bytes the store can accept, or infinity if this is unknown."""
        if not self._full_percent:
            return math.inf

        is_recent = not self._is_stalled and time.monotonic() < self._started_at + _AMPLE_CACHE_SECONDS
        is_measured = self._usage and self._refresh and self._refresh.done()
        if is_recent and is_measured and (room := self._compute_room(self._usage)) > _AMPLE_BYTES:
            return room
        return self._compute_room(await self.measure())

    def _compute_room(self, usage: Usage | None) -> float:
        return math.inf if usage is None else usage.limit * self._full_percent / 100 - usage.used

    async def explain_full(self) -> str:
        """Explain why the store cannot accept new data, or return "" if it can."""
        await self.measure()
        if self._is_stalled:
            return _STALLED
        if await self.measure_room() > 0 or self._usage is None:
            return ""
        return (
            f"the state store is full ({self._usage.ratio:.0%} of {_LIMIT_NAMES[self._usage.resource]} is used): "
            "nothing can be added until data is erased or the store is enlarged; reads, "
            "erasures and revocations still work"
        )

    async def require_room(self) -> None:
        """Raise StoreFull if the store is full."""
        if self._full_percent and (reason := await self.explain_full()):
            raise StoreFull(reason)

    async def mark_stall(self) -> None:
        """Tell all gateways and routers that the store has refused a projector's batch."""
        # If this write fails because the disk is full, the usage check reports that anyway.
        with suppress(Unavailable):
            await self._wire.run(_MARK_STALL, [self._stall_key], _STALL_FLAG_SECONDS)

    async def clear_stall(self) -> None:
        """Remove the flag. A projector that is still stalled sets it again with its next attempt."""
        with suppress(Unavailable):  # The flag will expire on its own.
            await self._wire.ask(("DEL", self._stall_key))

    async def close(self) -> None:
        """Close every connection."""
        if self._refresh is not None:
            self._refresh.cancel()
            await asyncio.wait([self._refresh])
        await self._wire.close()

    async def _refresh_usage(self) -> None:
        try:
            self._usage = await self._read_usage()
            self._is_stalled = await self._wire.ask(("EXISTS", self._stall_key)) == [1]
        except Unavailable as error:
            if not self._has_warned:
                _log.warning(
                    "cannot check how full the state store is: %s; this will be retried. If it persists, check that"
                    " Redis is reachable and allows INFO",
                    error,
                )
            self._has_warned = True
            self._valid_until = time.monotonic() + _BACKOFF_SECONDS
        else:
            self._has_warned = False
            self._valid_until = time.monotonic() + _CACHE_SECONDS

    async def _read_usage(self) -> Usage | None:
        if self._has_warned or time.monotonic() >= self._discover_at:
            for key in self._keys:  # Touch each key to discover the cluster's nodes from the redirects.
                await self._wire.ask(("EXISTS", key))
            self._discover_at = time.monotonic() + _DISCOVERY_SECONDS

        usages = []
        for node in self._wire.nodes(self._keys):
            async with self._wire.link(node) as link:
                if not link.is_kvrocks:
                    usages.append(_parse_memory_usage(await link.read_info("memory")))
                elif usage := await self._read_disk_usage(link):
                    usages.append(usage)

        known = [usage for usage in usages if usage.limit > 0]
        if len(known) < len(usages) and not self._has_warned_of_limit:
            _log.warning(_NO_LIMIT)
            self._has_warned_of_limit = True
        return max(known, key=lambda usage: usage.ratio, default=None)

    async def _read_disk_usage(self, link: Link) -> Usage | None:
        info = await link.read_info("keyspace", "rocksdb")
        if info.get("is_compacting") == "yes":  # During a compaction, `used_db_size` also counts the new files.
            return self._usage if self._usage and self._usage.resource == "disk" else None
        return parse_disk_usage(info)


def _parse_memory_usage(info: Mapping[str, str]) -> Usage:
    """Count memory as Redis does before it refuses a write. Without `maxmemory`, the limit is the machine's memory."""
    used = int(info.get("used_memory", 0)) - int(info.get("mem_not_counted_for_evict", 0))
    return Usage("memory", used, int(info.get("maxmemory", 0)) or int(info.get("total_system_memory", 0)))


def parse_disk_usage(info: Mapping[str, str]) -> Usage:
    """Return Kvrocks' data size and its limit, which is 0 if unknown.

    The limit excludes the space used by other programs and the space needed for a compaction.
    """
    # Include the memtables, since a compaction flushes them to disk.
    used = int(info.get("used_db_size", 0)) + int(info.get("cur_mem_tables", 0))
    capacity = int(info.get("disk_capacity", 0))
    free = capacity - int(info.get("used_disk_size", 0))

    usable = used + free
    if info.get("is_compacting") == "yes":
        usable += used  # Add back the temporary space that the running compaction may be using.
    return Usage("disk", used, min(usable, capacity) // 2)

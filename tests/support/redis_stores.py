"""Redis stores for tests, each in its own namespace."""

from __future__ import annotations

import uuid

from mnemolog.projections.redis_store import client
from mnemolog.projections.redis_store.packing import pack_row, unpack_fields, unpack_places
from mnemolog.projections.redis_store.plan import PartitionKeys, name_release
from mnemolog.projections.redis_store.store import RedisStore
from mnemolog.projections.redis_store.transport import RedisTransport
from mnemolog.projections.redis_store.versions import RedisVersions
from tests.support.redis_servers import shared_redis


def forged(row, **fields):
    """Return a stored row with some fields replaced."""
    return pack_row("key", unpack_fields(row, "key") | fields, unpack_places(row))


class Corner:
    """A unique key namespace on a Redis server."""

    def __init__(self, url: str | None = None) -> None:
        self.url = url or shared_redis()
        self.app = f"test-{uuid.uuid4().hex}"
        self._opened: list[RedisTransport | RedisStore] = []

    def store(self, version: str | None = None) -> RedisStore:
        """Open a store, as another process would."""
        opened = RedisStore(client.connect(self.url), app=self.app, version=version)
        self._opened.append(opened)
        return opened

    def wire(self) -> RedisTransport:
        opened = RedisTransport(client.connect(self.url))
        self._opened.append(opened)
        return opened

    async def close(self) -> None:
        """Close all connections opened here. Call this on the loop that opened them."""
        while self._opened:
            await self._opened.pop().close()

    def versions(self) -> RedisVersions:
        return RedisVersions(self.wire(), self.app)

    async def keys(self, version: str = "*") -> list[str]:
        """Return the keys of one version of the views, or of all versions by default."""
        return [key.decode() for key in await self._each_node(f"{name_release(self.app)}:{version}:*", "KEYS")]

    async def clear(self) -> None:
        """Remove everything."""
        await self._each_node(f"{self.app}:*", "UNLINK")

    async def _each_node(self, pattern: str, what: str) -> list[bytes]:
        """Find keys on every cluster node, and optionally remove them."""
        wire, found = self.wire(), list[bytes]()
        spread = [PartitionKeys(self.app, "1", partition).checkpoint for partition in range(16)]
        for key in spread:
            await wire.ask(("GET", key))  # let the client discover each key's node
        for node in wire.nodes(spread):
            async with wire.link(node) as link:
                (keys,) = await link.ask(("KEYS", pattern))
                if what == "UNLINK":
                    await link.ask(*((what, key) for key in keys))
            found += keys
        await wire.close()
        return sorted(found)


class PassingRedisStore(RedisStore):
    """A store for an empty log, which clears its namespace when closed."""

    def __init__(self, url: str | None = None) -> None:
        self.corner = Corner(url)
        super().__init__(client.connect(self.corner.url), app=self.corner.app)
        self.expect(0, 0)

    async def close(self) -> None:
        """Remove what was written."""
        await self.corner.clear()
        await super().close()

"""Read everything in the live version of the views in Redis, for an audit, byte for byte."""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence

from mnemolog.domain.ports.audit import StoredIndex, StoredRow
from mnemolog.domain.ports.storage import Checkpoint
from mnemolog.domain.values.errors import Corrupt
from mnemolog.projections.redis_store.client import Client, Wire, keys_like
from mnemolog.projections.redis_store.packing import unpack_fields, unpack_member, unpack_places
from mnemolog.projections.redis_store.versions import DISCARDED, Following, parse_checkpoint

_STEP = 500
_ATTEMPTS = 10


class RedisDump:
    """Reads the keys that `RedisStore` writes. It sees every key that does not change meanwhile at least once."""

    def __init__(self, client: Client, *, app: str = "mnemolog") -> None:
        """`app` is the deployment's name."""
        self._wire = Wire(client)
        self._versions = Following(self._wire, app, None)

    async def checkpoint(self, partition: int) -> Checkpoint | None:
        """Return how far the views are."""
        for _ in range(_ATTEMPTS):
            (text,) = await self._wire.ask(("GET", (await self._versions.names(partition)).checkpoint))
            stored = parse_checkpoint(text)
            if not isinstance(stored, str):
                return None if stored == DISCARDED else stored
            self._versions.follow(partition, stored)
        return None

    async def rows(self, partition: int, only: Sequence[str] | None = None) -> AsyncIterator[StoredRow]:
        """Yield rows with their places."""
        names = await self._versions.names(partition)
        async for keys in self._keys(names.rows, None if only is None else [names.row(key) for key in only]):
            (found,) = await self._wire.ask(("MGET", *keys))
            for key, row in zip(keys, found, strict=True):
                if row is not None:
                    yield _parse_row(key.removeprefix(names.rows.encode()).decode(), row)

    async def indexes(self, partition: int, only: Sequence[str] | None = None) -> AsyncIterator[StoredIndex]:
        """Yield indexes with their members. A sorted set knows its own size."""
        names = await self._versions.names(partition)
        prefix = names.index("")
        async for keys in self._keys(prefix, None if only is None else [names.index(name) for name in only]):
            found = await self._wire.ask(*(("ZRANGE", key, 0, -1, "WITHSCORES") for key in keys))
            for key, reply in zip(keys, found, strict=True):
                if reply:
                    # Every score must be 0: another one would change the order in which pages are read.
                    members = [
                        unpack_member(m) if float(score) == 0 else (0, "?")
                        for m, score in zip(*[iter(reply)] * 2, strict=True)
                    ]
                    yield StoredIndex(key.removeprefix(prefix.encode()).decode(), members, len(members))

    async def close(self) -> None:
        """Close every connection."""
        await self._wire.close()

    async def _keys(self, prefix: str, only: Sequence[str] | None) -> AsyncIterator[list[bytes]]:
        if only is not None:
            for at in range(0, len(only), _STEP):
                yield [key.encode() for key in only[at : at + _STEP]]
            return
        async for keys in keys_like(self._wire, prefix):
            yield keys


def _parse_row(key: str, row: bytes) -> StoredRow:
    try:
        return StoredRow(key, unpack_fields(row), unpack_places(row))
    except Corrupt:
        return StoredRow(key, {}, {})  # the comparison names it

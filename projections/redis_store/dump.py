"""Read the raw contents of the live views in Redis, for an audit."""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence

from mnemolog.domain.ports.audit import StoredIndex, StoredRow, digest_members
from mnemolog.domain.ports.storage import NO_END, Checkpoint
from mnemolog.domain.values.errors import Corrupt
from mnemolog.domain.values.view_ops import Append
from mnemolog.projections.redis_store.client import Client
from mnemolog.projections.redis_store.packing import stem_of, unpack_fields, unpack_member, unpack_places
from mnemolog.projections.redis_store.plan import PartitionKeys
from mnemolog.projections.redis_store.scripts import OFFSETS
from mnemolog.projections.redis_store.transport import RedisTransport, scan_keys
from mnemolog.projections.redis_store.versions import DISCARDED, VersionTracker, parse_checkpoint

_STEP_ITEMS = 500
_SHORT_LIST_OFFSETS = 20
_ATTEMPTS = 10
_WRONG_MEMBER = (0, "?")
"""A placeholder for a member with an altered score. It matches no row, so the audit will report the index."""


class RedisDump:
    """Reads the keys that `RedisStore` writes. Keys that do not change during the scan are seen at least once."""

    def __init__(self, client: Client, *, app: str = "mnemolog") -> None:
        self._redis = RedisTransport(client)
        self._versions = VersionTracker(self._redis, app, None)

    async def checkpoint(self, partition: int) -> Checkpoint | None:
        """Return the checkpoint of a partition's views, or None."""
        for _ in range(_ATTEMPTS):
            (text,) = await self._redis.ask(("GET", (await self._versions.names(partition)).checkpoint))
            stored = parse_checkpoint(text)
            if not isinstance(stored, str):
                return None if stored == DISCARDED else stored
            # The partition has moved, and `stored` is the name of its new version.
            self._versions.follow(partition, stored)
        return None

    async def rows(self, partition: int, only: Sequence[str] | None = None) -> AsyncIterator[StoredRow]:
        """Yield rows, each with its entries in the indexes."""
        layout = await self._versions.names(partition)
        async for keys in self._scan_keys(layout.rows, None if only is None else [layout.row(key) for key in only]):
            (packed_rows,) = await self._redis.ask(("MGET", *keys))
            for key, row in zip(keys, packed_rows, strict=True):
                if row is not None:
                    yield _parse_row(key.removeprefix(layout.rows.encode()).decode(), row)

    async def indexes(self, partition: int, only: Sequence[str] | None = None) -> AsyncIterator[StoredIndex]:
        """Yield all indexes, or those in `only`, with the digest and the number of their members."""
        layout = await self._versions.names(partition)
        prefix = layout.index("")
        async for keys in self._scan_keys(prefix, None if only is None else [layout.index(name) for name in only]):
            index_names = [key.removeprefix(prefix.encode()).decode() for key in keys]
            range_commands = (("ZRANGE", key, 0, _STEP_ITEMS - 1, "WITHSCORES") for key in keys)
            # The directory is a sorted set of all index names, each with the score 0.
            directory_scores, *first_pages = await self._redis.ask(
                ("ZMSCORE", layout.directory, *index_names), *range_commands
            )
            for name, directory_score, first_page in zip(index_names, directory_scores, first_pages, strict=True):
                if first_page or directory_score is not None:
                    yield StoredIndex(
                        name, *await self._digest_index(layout, name, first_page), listed=directory_score == b"0"
                    )

        if only is None:
            async for name in self._find_dangling_names(layout):
                yield StoredIndex(name, 0, 0)

    async def find_unlisted(self, partition: int, expected: Sequence[Append]) -> Sequence[str]:
        """Return the names of the offset lists that are missing any of their expected offsets."""
        layout = await self._versions.names(partition)
        incomplete_lists = list[str]()
        # Most lists belong to a single memory and are short, so their first pages are fetched together.
        first_pages = await self._redis.ask(
            *(("LRANGE", layout.offsets(name), 0, _SHORT_LIST_OFFSETS) for name, _ in expected)
        )

        for (name, offsets), first_page in zip(expected, first_pages, strict=True):
            if missing := set(offsets).difference(map(int, first_page)):
                # Read the full range, in case the offsets are beyond the first page. Skip the checkpoint in the reply.
                keys = [layout.checkpoint, layout.offsets(name)]
                _, *pages = await self._redis.run(OFFSETS, keys, offsets[0], offsets[-1] + 1, NO_END, "first")
                if missing.difference(int(offset) for page in pages for offset in page):
                    incomplete_lists.append(name)
        return incomplete_lists

    async def close(self) -> None:
        """Close every connection."""
        await self._redis.close()

    async def _digest_index(self, layout: PartitionKeys, index: str, page: Sequence[bytes]) -> tuple[int, int]:
        """Read the rest of an index after its first page, and return its digest and size."""
        stem = stem_of(index)
        # WITHSCORES gives [member, score, member, score, ...].
        members = page[::2]
        scores = page[1::2]
        digest = size = 0
        while True:
            # Every score must be 0, since any other value would change the page order.
            pairs = zip(members, scores, strict=True)
            digest += digest_members(
                unpack_member(member, stem) if score == b"0" else _WRONG_MEMBER for member, score in pairs
            )
            size += len(members)
            if len(members) < _STEP_ITEMS:
                break
            members, scores = await self._read_members_after(layout.index(index), members[-1])

        # Paging can miss members with a wrong score, so ask Redis for the size.
        if size >= _STEP_ITEMS:
            (size,) = await self._redis.ask(("ZCARD", layout.index(index)))
        return digest, size

    async def _read_members_after(self, key: str, last: bytes) -> tuple[list[bytes], list[bytes]]:
        """Return a set's next members and their scores. Paging by rank would make Kvrocks scan all earlier members."""
        (page,) = await self._redis.ask(("ZRANGE", key, b"(" + last, "+", "BYLEX", "LIMIT", 0, _STEP_ITEMS))
        # Sort the members, since a corrupted score can put them out of order.
        members = sorted(member for member in page if member > last)
        return members, (await self._redis.ask(("ZMSCORE", key, *members)))[0] if members else []

    async def _find_dangling_names(self, layout: PartitionKeys) -> AsyncIterator[str]:
        """Yield the names in the directory that have no index."""
        last = b""
        while page := (await self._read_members_after(layout.directory, last))[0]:
            sizes = await self._redis.ask(*(("ZCARD", layout.index(name.decode())) for name in page))
            for name, size in zip(page, sizes, strict=True):
                if not size:
                    yield name.decode()
            last = page[-1]

    async def _scan_keys(self, prefix: str, only: Sequence[str] | None) -> AsyncIterator[list[bytes]]:
        """Yield pages of the keys in `only`, whether or not they exist.

        If `only` is None, scan for the prefix instead.
        """
        if only is not None:
            for start in range(0, len(only), _STEP_ITEMS):
                yield [key.encode() for key in only[start : start + _STEP_ITEMS]]
            return
        async for keys in scan_keys(self._redis, prefix):
            yield keys


def _parse_row(key: str, row: bytes) -> StoredRow:
    try:
        return StoredRow(key, unpack_fields(row, key), unpack_places(row))
    except Corrupt:
        return StoredRow(key, {}, {})  # Return an empty row, which the audit reports as a mismatch.

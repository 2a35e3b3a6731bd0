"""Track which version of the projections is live in Redis, and switch between versions.

1. The key `{app}:v{VERSION}:live` stores a release's live version, which defaults to `FIRST`.
2. A partition is handed over by one transaction on two checkpoints in the same slot. The new version must have caught
   up with the old version, whose checkpoint is then replaced by `moved` and the new version's name. Projectors and
   readers read the checkpoint anyway, so none of them uses an abandoned version.
3. The live key changes after all partitions have moved. An interrupted hand-over is simply retried.

A lease (`hold_lease`) ensures that only one rebuild runs:

1. It contains the owner's name, and only the owner renews or releases it. Processes of the same rebuild share the name,
   and the lease lasts as long as any of them works.
2. An owner that fails to renew the lease in time stops, since another process may have acquired it.
3. The lease of a killed process expires.

Discarded views (`discard`, `remove`) become unreadable immediately, and the projector deletes them before refilling:

1. The checkpoint marks them as discarded, so readers are refused as if the partition had been lost.
2. The first new batch is written after the last old key is deleted, even if a projector was interrupted in between.
3. Keys are deleted in transactions that watch the checkpoint, so a late process never deletes new data.
4. A checkpoint includes the `VERSION` of the views and their *filling*, a random name assigned with the first batch.
   This lets readers detect views that were emptied and are being refilled. The name ends with the offsets of the facts
   that were skipped at that time.
"""

from __future__ import annotations

import asyncio
import contextlib
import re
import secrets
import uuid
from collections.abc import AsyncIterator, Iterable
from contextlib import AbstractAsyncContextManager

from mnemolog.domain.ports.storage import Checkpoint
from mnemolog.domain.values.errors import Unavailable
from mnemolog.domain.values.records import START, Position
from mnemolog.projections.redis_store.link import Link, Script
from mnemolog.projections.redis_store.plan import PartitionKeys, name_release
from mnemolog.projections.redis_store.transport import RedisTransport, scan_for_deletion
from mnemolog.projections.views import VERSION

SECONDS = 30.0
"""How long a lease lasts without a renewal."""
_RENEWALS = 3
"""The number of renewals per lease period, so that a single failed renewal does not lose the lease."""

_RENEW = Script("return redis.call('GET', KEYS[1]) == ARGV[1] and redis.call('PEXPIRE', KEYS[1], ARGV[2]) or 0")
"""Extends the lease by ARGV[2] ms, and returns 1 if ARGV[1] still owns it."""
_RELEASE = Script("return redis.call('GET', KEYS[1]) == ARGV[1] and redis.call('UNLINK', KEYS[1]) or 0")
"""Releases the lease if ARGV[1] owns it.

Expiring it is not enough, because Kvrocks keeps the key for another millisecond.
"""


@contextlib.asynccontextmanager
async def hold_lease(
    wire: RedisTransport, key: str, name: str, activity: str, seconds: float = SECONDS
) -> AsyncIterator[None]:
    """Hold a lease for the duration of the block. Raises Unavailable if another owner has it, or if it is lost."""
    loop = asyncio.get_running_loop()
    duration_ms = round(seconds * 1_000)
    lease_timeout = asyncio.timeout_at(loop.time() + seconds)
    is_acquired, holder = await wire.ask(("SET", key, name, "NX", "PX", duration_ms), ("GET", key))
    if holder != name.encode():
        message = f"{activity} is already running; if its process was killed, try again in {seconds:.0f} s"
        raise Unavailable(message)

    async def renew() -> None:
        has_lease = True
        while has_lease:
            await asyncio.sleep(seconds / _RENEWALS)
            # Read the clock before the request, so that our deadline is never later than the lease's.
            until = loop.time() + seconds
            with contextlib.suppress(Unavailable):
                has_lease = bool(await wire.run(_RENEW, [key], name, duration_ms))
                if not lease_timeout.expired():
                    lease_timeout.reschedule(until if has_lease else loop.time())

    try:
        async with lease_timeout:
            renewing = asyncio.create_task(renew(), name=f"mnemolog-lease {key}")
            try:
                yield
            finally:
                renewing.cancel()
                await asyncio.wait([renewing])
    except TimeoutError as error:
        if not lease_timeout.expired():
            raise
        message = f"{activity} was stopped because it lost its lease in Redis; start it again"
        raise Unavailable(message) from error
    finally:
        if is_acquired:  # Only the process that acquired the lease may release it.
            with contextlib.suppress(Unavailable):
                await wire.run(_RELEASE, [key], name)


FIRST = "1"
_MOVED = "moved "
CURRENT = f" v{VERSION} "
"""The separator between offset and position in the checkpoints of this release."""


def text_of(checkpoint: Checkpoint, filling: str = "-") -> str:
    """Encode a checkpoint for storage."""
    separator = " " if checkpoint == DISCARDED else f"{CURRENT}{filling} "
    return f"{checkpoint.offset}{separator}{checkpoint.position}"


def name_filling(skipped_offsets: Iterable[int]) -> str:
    """Generate a random name for a new build of the views. The name includes the offsets of skipped facts."""
    return "@".join([secrets.token_hex(4), *map(str, sorted(skipped_offsets))])


def parse_skips(filling: str) -> set[int]:
    """Return the offsets of the facts that were skipped when a build of the views began."""
    return set(map(int, filling.split("@")[1:]))


def parse_filling(text: bytes | None) -> str:
    """Return the name of the build that a stored checkpoint belongs to, or "" if there is none."""
    return (text or b"").decode().partition(CURRENT)[2].rpartition(" ")[0]


def parse_checkpoint(text: bytes | None) -> Checkpoint | str | None:
    """Parse a stored checkpoint. Raises Unavailable if a later release has written it.

    Return None if there is none, or the name of the version that the partition has moved to.

    The stored forms are:

        42 v9 3fa85f64@7 0:17    offset, `VERSION`, filling (which skips offset 7), command position
        moved 2                  the partition has moved to version 2
        -1 0:0                   `DISCARDED`; an earlier release's checkpoint is read as this, too
    """
    if text is None:
        return None
    decoded = text.decode()
    if decoded.startswith(_MOVED):
        return decoded.removeprefix(_MOVED)
    offset, *version, position = decoded.split(" ")
    if version and int(version[0].removeprefix("v")) > VERSION:
        message = "the views in Redis were built by a later release of mnemolog: upgrade this process"
        raise Unavailable(message)
    return Checkpoint(int(offset), Position.parse(position)) if CURRENT in decoded else DISCARDED


def _get_offset(checkpoint: Checkpoint | None) -> int:
    """Return the offset of a checkpoint. A partition without facts has no checkpoint, which counts as 0."""
    return checkpoint.offset if checkpoint else 0


def live_key(app: str, release: int = VERSION) -> str:
    """Return the key that names the live version. Raises ValueError if the name is not allowed in keys."""
    if not re.fullmatch(r"[A-Za-z0-9._-]+", app):
        message = f"a deployment's name may contain only letters, digits, '.', '-' and '_', not {app!r}"
        raise ValueError(message)
    return f"{name_release(app, release)}:live"


class VersionTracker:
    """Tracks this process's knowledge of each partition's current version."""

    def __init__(self, wire: RedisTransport, app: str, pinned: str | None) -> None:
        """With `pinned`, only that version is used."""
        self._wire = wire
        self._app = app
        self._key = live_key(app)
        self._pinned = pinned
        self._live: str | None = pinned
        self._moved: dict[int, str] = {}

    async def names(self, partition: int) -> PartitionKeys:
        """Return the keys of a partition in its current version."""
        if self._live is None:
            self._live = await self._read_live_version()
        return PartitionKeys(self._app, self._moved.get(partition, self._live), partition)

    def follow(self, partition: int, version: str) -> None:
        """Use the version to which a partition has moved."""
        self._moved[partition] = version

    async def refresh_version(self, partition: int) -> bool:
        """Check Redis for the live version, and return whether this partition was using a different one."""
        if self._pinned is not None:
            return False
        before = self._moved.pop(partition, self._live)
        self._live = await self._read_live_version()
        return self._live != before

    async def _read_live_version(self) -> str:
        (version,) = await self._wire.ask(("GET", self._key))
        return FIRST if version is None else str(version.decode())


class RedisVersions:
    """Implements the port `Versions` for a rebuild."""

    def __init__(self, wire: RedisTransport, app: str = "mnemolog", rebuild: str = "") -> None:
        """`rebuild` names the running rebuild that this process joins. If it is empty, a new name is generated."""
        self._wire = wire
        self._app = app
        self._key = live_key(app)
        self.rebuild = rebuild or uuid.uuid4().hex

    def lock_rebuild(self) -> AbstractAsyncContextManager[None]:
        """Lock out other rebuilds. Raises Unavailable if one is running."""
        key = f"{name_release(self._app)}:rebuild"
        return hold_lease(self._wire, key, self.rebuild, "a rebuild of the projections")

    async def live(self) -> str:
        """Return the live version."""
        (version,) = await self._wire.ask(("GET", self._key))
        return FIRST if version is None else version.decode()

    async def find_successor(self, partition: int, version: str) -> str | None:
        """Return the version to which a partition was handed over, or None."""
        (text,) = await self._wire.ask(("GET", PartitionKeys(self._app, version, partition).checkpoint))
        stored = parse_checkpoint(text)
        return stored if isinstance(stored, str) else None

    async def has_keys(self, version: str, partitions: Iterable[int]) -> bool:
        """Return whether any data is stored for a version."""
        for partition in partitions:
            (exists,) = await self._wire.ask(("EXISTS", PartitionKeys(self._app, version, partition).checkpoint))
            if exists:
                return True
        return False

    async def move(self, partition: int, old: str, new: str) -> bool:
        """Switch a partition to the new version. If that version is behind, do nothing and return False.

        Also returns False if a checkpoint changes meanwhile.
        """
        keys = [PartitionKeys(self._app, version, partition).checkpoint for version in (old, new)]
        async with self._wire.link(keys[0]) as link:
            _, *texts = await link.ask(("WATCH", *keys), *(("GET", key) for key in keys))
            old_checkpoint, new_checkpoint = map(parse_checkpoint, texts)

            if old_checkpoint == new:
                # An earlier attempt has already moved the partition.
                await link.ask(("UNWATCH",))
                return True
            if (
                isinstance(old_checkpoint, str)
                or isinstance(new_checkpoint, str)
                or _get_offset(new_checkpoint) < _get_offset(old_checkpoint)
            ):
                await link.ask(("UNWATCH",))
                return False

            return await link.transaction([("SET", keys[0], _MOVED + new)]) is not None

    async def make_live(self, version: str) -> None:
        """Make this version the default for new readers."""
        await self._wire.ask(("SET", self._key, version))

    async def drop(self, version: str, partitions: Iterable[int]) -> AsyncIterator[int]:
        """Delete every key of a version in small steps; yield the number deleted so far.

        Checkpoints are deleted last, so that `has_keys` finds any leftovers after an interruption. Raises ValueError if
        the version is live.
        """
        if version == await self.live():
            message = f"version {version} of the projections is live"
            raise ValueError(message)

        checkpoints = [PartitionKeys(self._app, version, partition).checkpoint for partition in partitions]
        spared = {checkpoint.encode() for checkpoint in checkpoints}
        for checkpoint in checkpoints:  # Touch each key to discover the cluster's nodes from the redirects.
            await self._wire.ask(("EXISTS", checkpoint))

        deleted_count = 0
        for node in self._wire.nodes(checkpoints):
            async with self._wire.link(node) as link:
                async for keys in scan_for_deletion(link, f"{name_release(self._app)}:{version}:"):
                    deleted_count += sum(await link.ask(*(("UNLINK", key) for key in keys if key not in spared)))
                    if keys:
                        yield deleted_count

        for checkpoint in checkpoints:
            deleted_count += sum(await self._wire.ask(("UNLINK", checkpoint)))
        if deleted_count:
            yield deleted_count


DISCARDED = Checkpoint(-1, START)
"""The checkpoint of discarded views, which is lower than any reader expects."""


async def discard(link: Link, names: PartitionKeys) -> None:
    """Mark a partition's views as discarded. Nothing is done if they are lost, or have moved to another version."""
    _, text = await link.ask(("WATCH", names.checkpoint), ("GET", names.checkpoint))
    has_views = isinstance(parse_checkpoint(text), Checkpoint)
    # If there is nothing to discard, run an empty transaction to release the WATCH.
    await link.transaction([("SET", names.checkpoint, text_of(DISCARDED))] if has_views else [])


async def remove(link: Link, names: PartitionKeys) -> None:
    """Delete discarded views, leaving the checkpoint until last. Stops if another process has already done so."""
    checkpoint_key = names.checkpoint.encode()
    # SCAN comes before WATCH, because some services refuse it while a key is watched.
    async for keys in scan_for_deletion(link, names.prefix, checkpoint_key):
        if not await _unlink_discarded(link, checkpoint_key, keys):
            return
    await _unlink_discarded(link, checkpoint_key, [checkpoint_key])


async def _unlink_discarded(link: Link, checkpoint_key: bytes, keys: Iterable[bytes]) -> bool:
    """Delete keys if `checkpoint_key` still marks them as discarded, and return whether it does."""
    _, text = await link.ask(("WATCH", checkpoint_key), ("GET", checkpoint_key))
    if parse_checkpoint(text) != DISCARDED:
        await link.ask(("UNWATCH",))
        return False
    # Also overwrite an earlier release's checkpoint, so that its readers stop using the partly deleted views.
    discard_commands = [] if text == text_of(DISCARDED).encode() else [("SET", checkpoint_key, text_of(DISCARDED))]
    return await link.transaction([*discard_commands, *(("UNLINK", key) for key in keys)]) is not None

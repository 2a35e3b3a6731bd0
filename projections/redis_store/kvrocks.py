"""Support for Apache Kvrocks, a Redis-compatible server that stores its data on disk in RocksDB.

Settings that would break a guarantee are rejected. Erased rows leave Kvrocks' files through a compaction.

RocksDB's manifest records the first and last key of every file, including deleted files, and our keys contain names.
Only a restart rewrites the manifest. Each compaction therefore sets a flag that stays in effect until the server
restarts.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Awaitable, Callable

from redis.exceptions import ResponseError

from mnemolog.domain.values.errors import Unavailable
from mnemolog.projections.redis_store.capacity import parse_disk_usage
from mnemolog.projections.redis_store.link import Link

_OLDEST_VERSION = (2, 14)
_POLL_SECONDS = 0.2
_LONGEST_KEY = 4_096

_ARCHIVE = "erased data would stay in old write-ahead logs; also delete the files in db/archive"
_PARTIAL_BATCH = "a batch could be partially stored"
REQUIRED_SETTINGS = {
    "rocksdb.wal_ttl_seconds": ("0", _ARCHIVE),
    "rocksdb.wal_size_limit_mb": ("0", _ARCHIVE),
    "rocksdb.enable_blob_files": ("no", "a compaction would leave erased data in blob files"),
    "rocksdb.sst_file_delete_rate_bytes_per_sec": ("0", "files with erased data would be deleted late"),
    "bgsave-cron": ("", "erased data would stay in backups"),
    "slowlog-dump-logfile-level": ("off", "texts would be written to its log"),
    "max-db-size": ("0", _PARTIAL_BATCH),
    "rocksdb.write_options.write_batch_max_bytes": ("0", _PARTIAL_BATCH),
    "rocksdb.write_options.disable_wal": ("no", _PARTIAL_BATCH),
    "lua-strict-key-accessing": ("no", "reads could see a partial write"),
    "cluster-enabled": ("no", "only one node would remove erased data from its files"),
}
"""The required value of each setting, and the consequence of any other value."""


async def require_safe_settings(link: Link) -> None:
    """Raise Unavailable, with the remedy, if the server's version or settings would break a guarantee."""
    version = (await link.read_info("server"))["kvrocks_version"]
    # Development builds have no version number.
    numbers = tuple(map(int, re.findall(r"\d+", version)))
    if numbers and numbers < _OLDEST_VERSION:
        message = f"Kvrocks {version} is too old: use {'.'.join(map(str, _OLDEST_VERSION))} or newer"
        raise Unavailable(message)

    if link.database:
        message = (
            "Kvrocks has only one database, which deployments would share by accident: MNEMOLOG_REDIS must end with /0"
        )
        raise Unavailable(message)

    settings = await _read_settings(link, *REQUIRED_SETTINGS)
    remedies = [
        f'set {name} to "{required}" (with "{settings[name]}", {risk})'
        for name, (required, risk) in REQUIRED_SETTINGS.items()
        if settings.get(name, required) != required
    ]
    if remedies:
        message = f"this Kvrocks cannot keep the views safely: {'; '.join(remedies)}; see docs/kafka/scaling.md"
        raise Unavailable(message)


async def compact(link: Link, app: str, since: int, on_progress: Callable[[], Awaitable[None]]) -> None:
    """Compact the database to remove rows deleted since the timestamp `since`. Raises Unavailable.

    All steps use one connection, so that a restart of the server is not mistaken for the end of the compaction.
    """
    await require_safe_settings(link)
    before = await _wait_until_idle(link, on_progress)
    # Write two sentinel keys that sort first and last, by bytes or by length. The manifest records each new file's
    # first and last key, which would otherwise contain user names.
    await link.ask(*(("ZINCRBY", key, 1, "bound") for key in (f"{app}:", f"{app}:".ljust(_LONGEST_KEY, "~"))))
    await link.ask(("COMPACT",))
    after = await _wait_until_idle(link, on_progress)
    has_failed = after["num_background_errors"] != before["num_background_errors"]
    if has_failed or after["compaction_count"] == before["compaction_count"]:
        raise Unavailable(await _explain_failure(link))

    has_saved = (await link.read_info("persistence"))["last_bgsave_time_sec"] != "-1"
    if has_saved and await _read_settings(link, "max-backup-to-keep") != {"max-backup-to-keep": "0"}:
        message = "BGSAVE has made a backup, which keeps erased data: set max-backup-to-keep to 0, which deletes it"
        raise Unavailable(message)
    run_name, *_ = await _read_run_names(link)
    await link.ask(("HSETNX", f"{app}:manifest", run_name, since))


async def _explain_failure(link: Link) -> str:
    if (usage := parse_disk_usage(await link.read_info("keyspace", "rocksdb"))).used > usage.limit > 0:
        return "the compaction failed because Kvrocks' disk has no room for a copy of its files: enlarge the volume"
    return "the compaction failed; see the Kvrocks log"


async def find_oldest_in_manifest(link: Link, app: str) -> int | None:
    """Return the time (µs) of the oldest deletion that may remain in the manifest, or None after a restart."""
    (timestamps,) = await link.ask(("HMGET", f"{app}:manifest", *await _read_run_names(link)))
    return min((int(timestamp) for timestamp in timestamps if timestamp is not None), default=None)


async def _read_run_names(link: Link) -> list[str]:
    """Return possible ids for the server process, built from its pid and start time because Kvrocks has no run id.

    The start time can be off by a second, so the adjacent values are included.
    """
    info = await link.read_info("server")
    start = int(info["server_time_usec"]) // 1_000_000 - int(info["uptime_in_seconds"])
    return [f"{info['process_id']}@{second}" for second in (start, start - 1, start + 1)]


async def _wait_until_idle(link: Link, on_progress: Callable[[], Awaitable[None]]) -> dict[str, str]:
    while (await link.read_info("rocksdb"))["is_compacting"] == "yes":
        await on_progress()
        await asyncio.sleep(_POLL_SECONDS)
    # Kvrocks reads its counters before `is_compacting`, so the last reply may not count a compaction that just failed.
    return await link.read_info("rocksdb")


async def _read_settings(link: Link, *names: str) -> dict[str, str]:
    try:
        replies = await link.ask(*(("CONFIG", "GET", name) for name in names))
    except ResponseError as error:
        message = (
            f"cannot read Kvrocks' settings ({error}): allow CONFIG, "
            "and log in with the requirepass password instead of a namespace token"
        )
        raise Unavailable(message) from None
    return {name: reply[1].decode() for name, reply in zip(names, replies, strict=True) if reply}

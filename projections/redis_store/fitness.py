"""Check that Redis does not evict keys, which would silently drop items from query results.

1. The check runs before the first read or write, on a new server, and every minute, as settings can change at any time.
2. If Redis may evict our keys, every read and write is refused, with a message that names the setting; `/health/ready`
   shows it, too.
3. The same applies if scripts may read only declared keys: the rows in an index are not known beforehand.
4. If an ACL blocks INFO, a warning is logged once and Redis is used anyway.
5. Kvrocks has its own rules (`kvrocks.py`).
"""

from __future__ import annotations

import logging
import time

from redis.exceptions import ResponseError

from mnemolog.domain.text.plurals import format_count
from mnemolog.domain.values.errors import Unavailable
from mnemolog.projections.redis_store.kvrocks import require_safe_settings
from mnemolog.projections.redis_store.link import Script
from mnemolog.projections.redis_store.transport import RedisTransport

_log = logging.getLogger(__name__)
_CHECK_SECONDS = 60.0
_OTHER_KEY = Script("return redis.call('EXISTS', ARGV[1])", read_only=True)
"""Tests whether a script may access an undeclared key, which is passed in ARGV and is in the same slot."""


class FitnessCheck:
    """Checks that Redis does not evict keys, and caches a positive result for one client."""

    def __init__(self, wire: RedisTransport, every: float = _CHECK_SECONDS) -> None:
        """`every` is how many seconds a successful check is cached."""
        self._wire = wire
        self._valid_seconds = every
        self._valid_until = 0.0
        self._servers_met = 0
        self._scripts_checked = self._has_warned = False

    async def check(self, key: str) -> None:
        """Raise Unavailable, with advice, if the node that owns this key could lose data."""
        # If INFO is denied, assume the server is unchanged, or every new connection would trigger a check.
        is_same_server = self._has_warned or self._servers_met == self._wire.servers_met
        if is_same_server and time.monotonic() < self._valid_until:
            return
        if not self._scripts_checked:
            await self._check_scripts(key)
            self._scripts_checked = True
        await self._check_settings(key)
        self._servers_met = self._wire.servers_met
        self._valid_until = time.monotonic() + self._valid_seconds

    async def _check_settings(self, key: str) -> None:
        """Raise Unavailable if the node may evict keys, or is a misconfigured Kvrocks. Warn once if INFO is denied."""
        try:
            async with self._wire.link(key) as link:
                if link.is_kvrocks:
                    await require_safe_settings(link)
                    return
                info = await link.read_info("memory", "stats")
        except Unavailable as error:
            if not isinstance(error.__cause__, ResponseError):
                raise
            if not self._has_warned:
                _log.warning(
                    "cannot check whether Redis evicts keys, because it refuses INFO: %s; allow INFO, or make sure"
                    " that maxmemory-policy is noeviction",
                    error,
                )
            self._has_warned = True
            return

        if problem := explain_eviction(info):
            raise Unavailable(problem)

    async def _check_scripts(self, key: str) -> None:
        """Raise Unavailable if a script may not read a key that it has not declared."""
        try:
            await self._wire.run(_OTHER_KEY, [key], f"{key}:other")
        except Unavailable as error:
            if not isinstance(error.__cause__, ResponseError) or "key" not in str(error.__cause__):
                raise
            message = (
                f"this Redis allows scripts to read only the keys that they declare ({error.__cause__}), but the views"
                " must read others: use a Redis or Valkey without that rule, see docs/kafka/setup.md"
            )
            raise Unavailable(message) from error


def explain_eviction(info: dict[str, str]) -> str:
    """Return why a Redis with this INFO cannot be used, or "" if it can."""
    policy = info.get("maxmemory_policy", "")
    if not policy.startswith("allkeys-") or info.get("maxmemory") == "0":
        return ""
    evicted_count = int(info.get("evicted_keys", 0))
    rebuild_advice = (
        (
            f"; it has already evicted {format_count(evicted_count, 'key')}, "
            "so run mnemolog projections rebuild afterwards"
        )
        if evicted_count
        else ""
    )
    return (
        f"Redis may evict keys (maxmemory-policy is {policy}), and lists would silently be incomplete: set"
        f" maxmemory-policy to noeviction{rebuild_advice}"
    )

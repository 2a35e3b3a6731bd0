"""Per-tenant rate limiting with token buckets.

1. A request is counted before it is handled. A rejected request has changed nothing, so it is safe to retry.
2. Each tenant has its own bucket, so tenants do not affect each other.
3. Each process counts separately: behind two gateways, a tenant gets twice the rate.
"""

from __future__ import annotations

import math
from dataclasses import dataclass

from mnemolog.domain.values.times import SECOND
from mnemolog.gateway.responses import Problem
from mnemolog.service.errors import Failure

_MIN_PRUNED_BUCKETS = 10_000
"""From this many buckets on, full buckets are evicted, since they are equivalent to new ones."""


@dataclass(slots=True)
class _Bucket:
    tokens: float
    at: int


class Limits:
    """The buckets of all tenants of this process."""

    def __init__(self, rate: int, burst: int = 0) -> None:
        """Allow `rate` requests per second (0 for no limit), and bursts of `burst` (twice the rate by default)."""
        self._rate = rate
        self._burst = float(burst or 2 * rate)
        self._buckets: dict[str, _Bucket] = {}
        self._prune_at_buckets = _MIN_PRUNED_BUCKETS

    def count(self, tenant: str, now: int) -> None:
        """Count a request at a time (µs). Raises Problem if the tenant is over its limit."""
        if seconds := self.throttle_request(tenant, now):
            detail = f"this tenant makes more requests than it may; come again in {seconds} s, nothing has been done"
            raise Problem(Failure.TOO_MANY, detail, headers={"retry-after": str(seconds)})

    def throttle_request(self, tenant: str, now: int) -> int:
        """Count a request at `now` (µs). Return 0 if it may pass, otherwise the seconds to wait before a retry."""
        if not self._rate:
            return 0
        bucket = self._buckets.get(tenant)
        if bucket is None:
            if len(self._buckets) >= self._prune_at_buckets:
                self._drop_full_buckets(now)
            bucket = self._buckets[tenant] = _Bucket(self._burst, now)
        bucket.tokens, bucket.at = self._count_tokens(bucket, now), now
        if bucket.tokens >= 1:
            bucket.tokens -= 1
            return 0
        return max(1, math.ceil((1 - bucket.tokens) / self._rate))

    def _count_tokens(self, bucket: _Bucket, now: int) -> float:
        """Return the tokens in a bucket now. If the clock was set back, none are added."""
        return min(self._burst, bucket.tokens + self._rate * max(0, now - bucket.at) / SECOND)

    def _drop_full_buckets(self, now: int) -> None:
        self._buckets = {
            tenant: bucket for tenant, bucket in self._buckets.items() if self._count_tokens(bucket, now) < self._burst
        }
        # Doubling the threshold keeps the amortized cost of a request constant, even if no bucket is full.
        self._prune_at_buckets = max(_MIN_PRUNED_BUCKETS, 2 * len(self._buckets))

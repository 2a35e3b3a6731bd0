"""Limit the requests of each tenant by token buckets, filled at a rate up to a burst.

1. A request is counted before it is handled. A refused one has changed nothing, so it can be repeated safely.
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
"""From this number on, full buckets are deleted, as a new one would be equal."""


@dataclass(slots=True)
class _Bucket:
    tokens: float
    at: int


class Limits:
    """The buckets of all tenants of this process."""

    def __init__(self, rate: int, burst: int = 0) -> None:
        """`rate` is requests a second, 0 for no limit.

        `burst` is how many may come at once (twice the rate by default).
        """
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
        """Count a request at a time (µs). Return 0 if it may pass, otherwise the seconds to wait before a repeat."""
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
        # Waiting for twice as many keeps the cost of a request constant, even if no bucket is full.
        self._prune_at_buckets = max(_MIN_PRUNED_BUCKETS, 2 * len(self._buckets))

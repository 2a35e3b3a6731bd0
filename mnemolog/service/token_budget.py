"""Limit the tokens that learning costs for a tenant in one day (UTC).

What was learned has its cost in the log, so all processes see it, also after a restart. Attempts that left no fact are
known only to the process that made them.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable
from dataclasses import dataclass, field

from mnemolog.domain.values.times import DAY, SECOND
from mnemolog.projections.provenance import Provenance
from mnemolog.service.errors import Failure, ServiceError

_OVERLAP = 60 * SECOND
"""The views of some partitions lag, so the last costs are read again."""


@dataclass(slots=True)
class _Account:
    tokens: int = 0
    read_at: int = 0
    counted: set[tuple[int, str, int]] = field(default_factory=set)


class TokenBudget:
    """`limit` tokens for each tenant and day; 0 for any number."""

    def __init__(self, provenance: Provenance, clock: Callable[[], int], limit: int) -> None:
        self._provenance, self._clock, self._limit = provenance, clock, limit
        self._midnight = 0
        self._accounts: dict[str, _Account] = defaultdict(_Account)

    async def require_tokens(self, tenant: str) -> None:
        """Raise ServiceError if today's tokens are spent."""
        if 0 < self._limit <= await self.update(tenant):
            detail = f"learning has spent today's {self._limit:,} tokens (MNEMOLOG_LEARN_TOKENS); go on after 00:00 UTC"
            raise ServiceError(Failure.TOO_MANY, detail, retry_after=(DAY - self._clock() % DAY) // SECOND + 1)

    def add_unlogged(self, tenant: str, tokens: int) -> None:
        """Count tokens that no fact names."""
        self._accounts[tenant].tokens += tokens

    async def update(self, tenant: str) -> int:
        """Count the new costs in the log, which stay counted if they are erased. Return today's sum."""
        now = self._clock()
        if now - now % DAY != self._midnight:
            self._midnight = now - now % DAY
            self._accounts.clear()
        account = self._accounts[tenant]
        if self._limit:
            costs = set(await self._provenance.read_costs(tenant, max(self._midnight, account.read_at - _OVERLAP)))
            account.tokens += sum(tokens for _, _, tokens in costs - account.counted)
            account.counted |= costs
            account.read_at = now
        return account.tokens

"""Implements the port `Sweeps` with the retention worker, for a sweep that does not wait for the night."""

from __future__ import annotations

import secrets
from collections.abc import Sequence

from mnemolog.domain.ports.retention import OnSwept, RetentionIndex, SweptCounts
from mnemolog.domain.values.times import DAY
from mnemolog.server.ports import Deployment
from mnemolog.service.bus import Propose
from mnemolog.settings.kept import apply_kept
from mnemolog.settings.nightly import NightlySchedule
from mnemolog.settings.settings import Settings
from mnemolog.workers.retention.sweeper import Retention


class DeploymentSweeps:
    """The port `Sweeps` for a deployment."""

    def __init__(self, settings: Settings, deployment: Deployment, due: RetentionIndex, propose: Propose) -> None:
        self._settings = settings
        self._deployment = deployment
        self._due = due
        self._propose = propose

    def find_next(self, now: int) -> int:
        """Return the timestamp (µs) of the next nightly sweep."""
        settings = apply_kept(self._settings)  # a folder's values may change while it is open
        return NightlySchedule(settings.retention_at, settings.retention_zone).last(now + DAY)

    async def run(self, as_of: int, tenant: str | None, on_swept: OnSwept) -> tuple[SweptCounts, SweptCounts]:
        """Sweep one tenant, or all; return the counts of accepted and of rejected deletions."""
        settings = apply_kept(self._settings)
        async with self._deployment.usage() as usage:
            worker = Retention(
                self._due,
                self._propose,
                settings.rules(),
                secrets.token_bytes,
                usage=usage,
                rate=float(settings.retention_rate),
                on_swept=on_swept,
            )
            report = await worker.sweep(as_of, tenant)
        return report.done, report.refused

    async def find_unpurged(self) -> Sequence[tuple[str, int, int | None]]:
        """Return the places that may contain erased data, each with an amount and its oldest timestamp (µs)."""
        return await self._deployment.find_unpurged()

"""Health checks for the process. They need no authentication, so they must not report tenant or user names."""

from __future__ import annotations

import asyncio
import hmac
from collections.abc import Mapping, Sequence

from mnemolog.domain.text.plurals import format_count
from mnemolog.domain.values.records import Position
from mnemolog.domain.values.schema import Json
from mnemolog.domain.values.times import to_text
from mnemolog.service.checks import EDITED, KEYWORDS_ONLY, LAGGING, NO_ANSWERS, Check, check_search
from mnemolog.service.use_case import UseCases


class Health(UseCases):
    """Readiness, lag and integrity checks."""

    async def run_checks(self) -> Sequence[Check]:
        """Run the health checks for every component that the server depends on."""
        # Run the checks concurrently, so that an unresponsive Redis delays the probe by only one timeout.
        stores, endpoints = await asyncio.gather(self.ports.ready(), self.ports.server.check_endpoints())
        checks = [*stores]
        if not any(check.name == "search" for check in checks):
            checks.append(await self._check_search(checks))
        checks += endpoints
        if integrity := await self.describe_integrity():
            checks.append(_check_integrity(integrity))
        return checks

    async def find_faults(self) -> Mapping[str, str]:
        """Return the reason for each failure of the log, the views or the search index."""
        return collect_problems(await self.ports.ready(), "broken")

    async def _check_search(self, others: Sequence[Check]) -> Check:
        if failed := [check.label for check in others if check.problem and check.effect is NO_ANSWERS]:
            return check_search(f"waiting for {failed[0]}", LAGGING)
        if fault := await self.ports.search.find_fault():
            return check_search(fault, KEYWORDS_ONLY)
        return check_search(self.ports.search.explain_lag(), LAGGING)

    async def has_reached(self, position: Position, slot: int) -> bool:
        """Return whether the write that returned this position is visible to reads."""
        return await self.ports.queries.has_reached(position, slot)

    async def describe_integrity(self) -> Json:
        """Report when the integrity check last passed, with advice if it found damage.

        Returns `{}` if there is no check.
        """
        read_integrity = self.ports.server.integrity
        integrity = None if read_integrity is None else await read_integrity()
        if integrity is None:
            return {}
        report: Json = {"whole": None if integrity.whole is None else to_text(integrity.whole)}
        if integrity.facts:
            report["differs"] = f"The log was edited or damaged in {format_count(integrity.facts, 'place')}."
            report["advice"] = "Run `mnemolog audit verify`, which lists the damage, and restore an earlier backup."
        elif integrity.views:
            report["differs"] = (
                f"The views in the database were edited or damaged in {format_count(integrity.views, 'place')}."
            )
            report["advice"] = integrity.mend
        return report


def _check_integrity(integrity: Json) -> Check:
    problem = f"{integrity['differs']} {integrity['advice']}" if "differs" in integrity else ""
    if_well = "the log and the views agree" if integrity["whole"] else "the first check is running"
    return Check("integrity", "Integrity", problem, EDITED, if_well)


def collect_problems(checks: Sequence[Check], status: str) -> dict[str, str]:
    """Collect the problems of all checks with this status, by key. If two checks share a key, the first one wins."""
    problems: dict[str, str] = {}
    for check in checks:
        if check.status == status:
            problems.setdefault(check.key or check.name, check.problem)
    return problems


def find_worst(checks: Sequence[Check]) -> Check | None:
    """Return the check whose problem is the most severe, or None if all is well."""
    return max((check for check in checks if check.problem), key=lambda check: check.effect.severity, default=None)


def has_metrics_token(token: str, authorization: str) -> bool:
    """Return whether an `Authorization` header carries the metrics token. Always False if no token is configured."""
    scheme, _, credential = authorization.strip().partition(" ")
    return (
        bool(token) and scheme.lower() == "bearer" and hmac.compare_digest(credential.strip().encode(), token.encode())
    )

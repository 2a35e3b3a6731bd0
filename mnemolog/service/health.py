"""Health checks for the process. They need no authentication, so they must not report tenant or user names."""

from __future__ import annotations

import hmac
from collections.abc import Mapping

from mnemolog.domain.text.plurals import format_count
from mnemolog.domain.values.records import Position
from mnemolog.domain.values.schema import Json
from mnemolog.domain.values.times import to_text
from mnemolog.service.use_case import UseCases

WRITES = "writes"
"""The name of the write check.

Failing it does not make a server unready, since reads still work and all servers share the log.
"""


class Health(UseCases):
    """Readiness, lag and integrity checks."""

    async def find_faults(self) -> Mapping[str, str]:
        """Return a reason for each component that is not ready, or an empty mapping."""
        return await self.ports.ready()

    async def find_search_fault(self) -> str:
        """Explain why searches can only use keywords, or return "". The server is still ready for other requests."""
        return await self.ports.search.find_fault()

    def explain_search_lag(self) -> str:
        """Describe the lag of the search index, or return "" if there is none."""
        return self.ports.search.explain_lag()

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


def has_metrics_token(token: str, authorization: str) -> bool:
    """Return whether an `Authorization` header carries the metrics token. Always False if no token is configured."""
    scheme, _, credential = authorization.strip().partition(" ")
    return (
        bool(token) and scheme.lower() == "bearer" and hmac.compare_digest(credential.strip().encode(), token.encode())
    )

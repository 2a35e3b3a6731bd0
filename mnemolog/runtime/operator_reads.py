"""Record in the usage log what operators' commands have shown of tenants' data, so that auditors see these reads, too.

If the record cannot be written, the command only prints a warning, because the data has been shown already.
"""

from __future__ import annotations

import secrets
import sqlite3
import sys
from collections.abc import Iterable, Mapping

from mnemolog.domain.ports.usage import UsageRecord, UsageScope, slot_of_scope
from mnemolog.domain.values.errors import MnemologError
from mnemolog.domain.values.ids import make_id
from mnemolog.runtime.deployment import deployment, operator
from mnemolog.runtime.operator import ACTOR
from mnemolog.runtime.process.clock import now
from mnemolog.runtime.settings.settings import Settings


async def record_reads(settings: Settings, found: Mapping[str, int] | None, scope: UsageScope | None = None) -> None:
    """Record how many things of each tenant an operator was shown; None means a copy of everything.

    A copy is recorded for all tenants that have credentials.
    """
    if settings.usage == "off":
        return
    at, scope = now(), scope or UsageScope()
    try:
        found = dict.fromkeys(await _list_tenants(settings), 0) if found is None else found
        records = [
            UsageRecord(_make_key(at, tenant, scope), tenant, ACTOR, "audit", scope, at, at, 1, count)
            for tenant, count in found.items()
        ]
        if records:
            async with deployment(settings).usage() as usage:
                await usage.write(records)
    except (MnemologError, OSError, sqlite3.Error) as error:
        sys.stderr.write(f"this read could not be recorded in the usage log: {error}\n")


async def _list_tenants(settings: Settings) -> Iterable[str]:
    async with operator(settings) as hand:
        rows = [*await hand.queries.all_clients(), *await hand.queries.all_tokens()]
    return {row["tenant"] for row in rows}


def _make_key(at: int, tenant: str, scope: UsageScope) -> str:
    return make_id(at, slot_of_scope(tenant, scope), secrets.token_bytes(32), 0)

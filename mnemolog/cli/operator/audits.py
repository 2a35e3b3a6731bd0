"""Run audits in the command's own process.

Audits read the log directly, so they don't need a running server, gateway or Redis.
"""

from __future__ import annotations

import secrets
import sqlite3
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from dataclasses import replace
from functools import partial
from typing import cast

from mnemolog.audit.fact_index import FactIndex
from mnemolog.cli.operator.connection import open_store
from mnemolog.cli.operator.deployment import deployment
from mnemolog.cli.operator.reads import store_reads
from mnemolog.domain.ports.storage import Store
from mnemolog.domain.values.errors import MnemologError
from mnemolog.process.clock import now
from mnemolog.server.bootstrap import Backend, NoIndex, build_services
from mnemolog.server.operator import operator_context
from mnemolog.server.receipts import prove_erasure
from mnemolog.service.audit.use_cases import Audit
from mnemolog.service.context import Context
from mnemolog.service.read_counter import Recorder
from mnemolog.settings.settings import Settings


@asynccontextmanager
async def open_audit(
    settings: Settings, tenant: str | None, *, indexed: bool = False
) -> AsyncIterator[tuple[Audit, Context]]:
    """Yield the audit use cases and the operator's context, and record the reads in the usage log afterwards.

    Without a `tenant`, the context covers all tenants.

    With `indexed`, a folder's views are used to locate facts, which avoids reading the whole log.
    """
    recorder = Recorder(now, secrets.token_bytes, counts=settings.usage != "off")
    target = deployment(settings)
    absent = NoIndex()  # a stub for the ports that audits don't use

    async with AsyncExitStack() as stack:
        store = None
        if indexed and settings.runtime == "embedded":
            # Audits must still work if the views are unavailable.
            with suppress(MnemologError, OSError, sqlite3.Error):
                store = await stack.enter_async_context(open_store(settings))
        backend = Backend(
            settings=replace(settings, extract_url=""),
            deployment=target,
            store=cast("Store", absent),
            propose=absent,
            search=absent,
            embedder=absent,
            recorder=recorder,
            facts=FactIndex(store, target.partitions),
            prove_erasure=partial(prove_erasure, settings, target),
        )
        yield build_services(backend).audit, operator_context(tenant or "")
    # Don't record a query that found nothing, since it may contain an erased user's name or an unknown tenant.
    await store_reads(settings, [record for record in recorder.take() if record.found])

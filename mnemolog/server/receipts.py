"""Inspect erasures and sign their receipts inside a server, which has the vector index open; one at a time."""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Callable, Sequence

from mnemolog.audit.fact_index import FactIndex
from mnemolog.audit.proof.erasure_receipt import NothingErased
from mnemolog.audit.proof.signed_heads import HeadKey
from mnemolog.domain.ports.storage import Store, Vectors
from mnemolog.domain.values.errors import Unavailable
from mnemolog.domain.values.schema import Json
from mnemolog.process.clock import now
from mnemolog.server.ports import Deployment
from mnemolog.server.retention.erasure_proof import Inspection, Inspector
from mnemolog.settings.settings import BadConfiguration

_log = logging.getLogger("mnemolog.runtime.console.receipts")
_UNSEEN = "vectors: an index cannot be opened"
_CATCH_UP_SECONDS = 5.0
"""Seconds that views and vectors get to follow the log: whoever has just erased something wants its receipt at once."""
_PAUSE_SECONDS = 0.25


class ErasureReceipts:
    """`own` is the index that this process has open, `key` signs, and `hurry` does what is left of erasures now."""

    def __init__(
        self,
        deployment: Deployment,
        store: Store,
        own: Vectors | None,
        key: Callable[[], HeadKey],
        hurry: Callable[[], None] | None = None,
        *,
        read_commands: bool = True,
    ) -> None:
        async def count_rows(partition: int, keys: Sequence[str]) -> int:
            return sum(row is not None for row in await store.rows(partition, keys))

        self._inspector = Inspector(
            deployment,
            count_rows,
            lambda: deployment.all_vectors()[0 if own is None else 1 :],
            None if own is None else own.find_stored,
            FactIndex(store, deployment.partitions),
            read_commands,
        )
        self._key = key
        self._hurry = hurry
        self._one = asyncio.Lock()

    async def inspect(self, tenant: str, identifier: str) -> Inspection:
        """Find what is left of what has this id. Raises NothingErased, Unavailable."""
        async with self._one:
            found = await self._inspector.inspect(identifier, tenant=tenant)
            if self._hurry is not None and found.explain():
                await asyncio.to_thread(self._hurry)
                found = await self._inspector.inspect(identifier, tenant=tenant)
        return found._replace(unseen=[_UNSEEN] if found.unseen else [])  # the errors name paths and hosts

    async def find_remains(self, tenant: str, identifier: str) -> tuple[int, Sequence[Json], Sequence[str]]:
        """Return the number of rows that are left, the remains in all places, and the places that could not be read."""
        inspection = await self.inspect(tenant, identifier)
        rows = next(remain.amount for remain in inspection.remains if remain.place == "views")
        return rows, inspection.explain(), inspection.unseen

    async def receipt(self, tenant: str, identifier: str) -> Json | None:
        """Return the receipt of what has this id, None if nothing of it was erased. Raises Unavailable."""
        try:
            key = self._key()
        except BadConfiguration as error:
            _log.error("no receipt can be signed: %s", error)
            raise Unavailable from None
        begun = now()
        deadline = time.monotonic() + _CATCH_UP_SECONDS
        while True:
            late = time.monotonic() > deadline
            try:
                found = await self.inspect(tenant, identifier)
            except NothingErased:
                return None
            behind = any(one.amount for one in found.remains if one.place in {"views", "vectors"})
            if late or not (behind or found.unseen):
                return key.sign_document(found.make_receipt(begun))
            await asyncio.sleep(_PAUSE_SECONDS)

"""Record operators' reads of tenants' data in the usage log, so that auditors see these reads, too.

If the record cannot be written, the command only prints a warning, because the data has been shown already.
"""

from __future__ import annotations

import secrets
import sqlite3
import sys
import time
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress

from mnemolog.cli.operator.connection import open_store
from mnemolog.cli.operator.deployment import deployment
from mnemolog.domain.ports.usage import UsageRecord, UsageScope, slot_of_scope
from mnemolog.domain.values.errors import MnemologError, WriteRefused
from mnemolog.domain.values.ids import make_id
from mnemolog.folder.sharing.command_calls import dump_reads, require_result
from mnemolog.folder.sharing.guest import Guest
from mnemolog.folder.sharing.protocol import RECORD_READS, Call, HolderGone
from mnemolog.process.clock import now
from mnemolog.projections.queries import StoreQueries
from mnemolog.projections.tenants import find_tenants
from mnemolog.server.data_folder import SequencingLock, require_folder
from mnemolog.server.tenants import list_tenants
from mnemolog.service.context import OPERATOR
from mnemolog.settings.settings import Settings

_HOLDER_TIMEOUT_SECONDS = 5.0


async def record_reads(settings: Settings, counts: Mapping[str, int] | None, scope: UsageScope | None = None) -> None:
    """Record in the usage log how many items an operator has read in each tenant.

    `counts` is None if the operator copied all the data. In that case, a read is recorded for every tenant.
    """
    if settings.usage == "off":
        return
    read_time = now()
    scope = scope or UsageScope()
    with _warn_if_unrecorded():
        counts = dict.fromkeys(await _list_tenants(settings), 0) if counts is None else counts
        records = [
            UsageRecord(
                _make_key(read_time, tenant, scope), tenant, OPERATOR, "audit", scope, read_time, read_time, 1, count
            )
            for tenant, count in counts.items()
        ]
        await store_reads(settings, records)


async def store_reads(settings: Settings, records: Sequence[UsageRecord]) -> None:
    """Write records to the usage log, even while another process holds the folder."""
    if records:
        with _warn_if_unrecorded():
            await (_write if settings.runtime == "kafka" else _write_to_folder)(settings, records)


@contextmanager
def _warn_if_unrecorded() -> Iterator[None]:
    try:
        yield
    except (MnemologError, OSError, sqlite3.Error) as error:
        sys.stderr.write(f"this read could not be recorded in the usage log: {error}\n")


async def _write(settings: Settings, records: Sequence[UsageRecord]) -> None:
    async with deployment(settings).usage() as usage:
        await usage.write(records)


async def _write_to_folder(settings: Settings, records: Sequence[UsageRecord]) -> None:
    """Send the records to the process that has the folder open. If there is none, write them ourselves.

    Raises WriteRefused if the folder cannot be written.
    """
    folder = require_folder(settings)
    if folder.is_frozen():  # Check before locking, which would itself write to the folder.
        message = "the data folder cannot be written; check its owner and free space"
        raise WriteRefused(message)
    lock = SequencingLock(folder)
    guest = Guest(settings.data, None)
    start_time = time.monotonic()
    try:
        while not lock.acquire():
            # The holder may exit at any time. Then the next iteration retries the lock.
            with suppress(HolderGone):
                require_result(guest.call(Call(RECORD_READS, arguments=dump_reads(records)), _HOLDER_TIMEOUT_SECONDS))
                return
            guest.wait_before_retry(start_time, _HOLDER_TIMEOUT_SECONDS)
        await _write(settings, records)
    finally:
        lock.release()
        guest.disconnect()


async def _list_tenants(settings: Settings) -> Iterable[str]:
    async with open_store(settings) as store:
        partitions = deployment(settings).partitions
        queries = StoreQueries(store, partitions)
        rows = [*await queries.all_clients(), *await queries.all_tokens()]
        if settings.runtime == "kafka":
            with_data: Iterable[str] = (await find_tenants(store, partitions)).with_data
        else:
            with_data = list_tenants(require_folder(settings))
    return {*with_data, *(row["tenant"] for row in rows)}


def _make_key(read_time: int, tenant: str, scope: UsageScope) -> str:
    return make_id(read_time, slot_of_scope(tenant, scope), secrets.token_bytes(32), 0)

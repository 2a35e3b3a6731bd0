"""Let operator commands call the service's use cases on either runtime.

In embedded mode, a command connects like any other program, so that the log has only one writer. On Kafka, it runs the
use cases in its own process, as a gateway does.
"""

from __future__ import annotations

import secrets
import sqlite3
import sys
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import asynccontextmanager
from dataclasses import replace
from typing import Any, NoReturn, Protocol, TypeVar

from pydantic import BaseModel

from mnemolog.cli.operator.deployment import deployment
from mnemolog.domain.codec import Envelope
from mnemolog.domain.ports.audit import OnProgress, ignore_progress
from mnemolog.domain.ports.storage import Store
from mnemolog.domain.values.errors import MnemologError, WriteRefused
from mnemolog.domain.values.outcomes import Outcome
from mnemolog.process.clock import now
from mnemolog.server.data_folder import FolderFiles, require_folder
from mnemolog.server.operator import operator_context
from mnemolog.service.bus import Propose, propose_each
from mnemolog.service.read_counter import Recorder
from mnemolog.settings.settings import Settings

_Result = TypeVar("_Result", bound=BaseModel)


class Connection(Protocol):
    """Calls a deployment's use cases with operator rights. Search is not available."""

    async def call(
        self,
        tenant: str,
        operation: str,
        arguments: Mapping[str, Any],
        *,
        key: str | None = None,
        on_progress: OnProgress | None = None,
    ) -> BaseModel | None:
        """Run a use case such as "people.get"; `key` is its idempotency key. Raises ServiceError or Unavailable."""
        ...

    async def propose(self, envelopes: Sequence[Envelope]) -> Sequence[Outcome]:
        """Send commands, wait until their effects are readable, and return the outcomes in order.

        Raises Unavailable.
        """
        ...


class TenantCalls:
    """Wraps a connection to make typed calls for one tenant."""

    def __init__(self, connection: Connection, tenant: str) -> None:
        self._connection = connection
        self._tenant = tenant

    async def run(self, operation: str, arguments: Mapping[str, Any], **options: Any) -> BaseModel | None:
        """Run a use case. The options are those of `Connection.call`."""
        return await self._connection.call(self._tenant, operation, arguments, **options)

    async def fetch(
        self, result: type[_Result], operation: str, arguments: Mapping[str, Any], **options: Any
    ) -> _Result:
        """Run a use case that returns a `result`. Raises TypeError if it returns anything else."""
        response = await self.run(operation, arguments, **options)
        if not isinstance(response, result):
            message = f"{operation} returns {type(response).__name__}, not {result.__name__}"
            raise TypeError(message)
        return response


@asynccontextmanager
async def connect(settings: Settings, *, new: bool = False) -> AsyncIterator[Connection]:
    """Connect to the deployment, whether or not a server is running. Raises Unavailable.

    A data folder is only created if `new` is true.
    """
    if settings.runtime == "kafka":
        async with _connect_to_kafka(settings) as (store, propose), _run_here(settings, store, propose) as connection:
            yield connection
    # A read-only folder can't be locked, so read it directly.
    elif (FolderFiles(settings.data) if new else require_folder(settings)).is_frozen():
        async with open_store(settings) as store, _run_here(settings, store, _refuse_commands) as connection:
            yield connection
    else:
        from mnemolog.folder.sharing.command_guest import CommandGuest

        with CommandGuest(settings) as guest:
            yield guest


@asynccontextmanager
async def open_store(settings: Settings) -> AsyncIterator[Store]:
    """Open the views directly for reading. Raises Unavailable."""
    if settings.runtime == "kafka":
        async with _connect_to_kafka(settings) as (store, _):
            yield store
        return
    from mnemolog.folder.views import open_views

    views = await open_views(require_folder(settings))
    try:
        yield views
    finally:
        await views.close()


@asynccontextmanager
async def _connect_to_kafka(settings: Settings) -> AsyncIterator[tuple[Store, Propose]]:
    """Connect, and wait until reads include everything in the log."""
    from mnemolog.cluster.connection import ClusterConnections

    async with ClusterConnections(settings) as connections:
        await connections.caught_up(settings.write_wait)
        yield connections.store, propose_each(connections.commands.submit)


async def _refuse_commands(_: Sequence[Envelope]) -> NoReturn:
    message = "the data folder cannot be written; check its owner and free space"
    raise WriteRefused(message)


class _UseCasesHere:
    def __init__(self, settings: Settings, store: Store, propose: Propose, recorder: Recorder) -> None:
        from mnemolog.server.bootstrap import Backend, NoIndex, build_services

        no_index = NoIndex()
        backend = Backend(
            settings=settings,
            deployment=deployment(settings),
            store=store,
            propose=propose,
            search=no_index,
            embedder=no_index,
            recorder=recorder,
        )
        self._services = build_services(backend)
        self._propose = propose

    async def call(
        self,
        tenant: str,
        operation: str,
        arguments: Mapping[str, Any],
        *,
        key: str | None = None,
        on_progress: OnProgress | None = None,
    ) -> BaseModel | None:
        ctx = replace(operator_context(tenant), idempotency_key=key, on_progress=on_progress or ignore_progress)
        return await self._services.call(ctx, operation, arguments)

    async def propose(self, envelopes: Sequence[Envelope]) -> Sequence[Outcome]:
        return await self._propose(envelopes)


@asynccontextmanager
async def _run_here(settings: Settings, store: Store, propose: Propose) -> AsyncIterator[Connection]:
    recorder = Recorder(now, secrets.token_bytes, counts=settings.usage != "off")
    try:
        yield _UseCasesHere(settings, store, propose, recorder)
    finally:
        try:
            if records := recorder.take():
                async with deployment(settings).usage() as usage:
                    await usage.write(records)
        except (MnemologError, OSError, sqlite3.Error) as error:  # Only warn, since the data has already been shown.
            sys.stderr.write(f"this read could not be recorded in the usage log: {error}\n")

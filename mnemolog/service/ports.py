"""What use cases work with. `server.bootstrap` provides it for both runtimes and for commands."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass, field
from typing import TypeVar

from mnemolog.domain.ports.audit import Audits, Integrity, ProveErasure
from mnemolog.domain.ports.changes import Changes
from mnemolog.domain.ports.queries import Commands, Queries
from mnemolog.domain.ports.retention import Sweeps
from mnemolog.domain.ports.search import Search
from mnemolog.domain.ports.usage import Action, Usage, UsageScope
from mnemolog.domain.values.rules import Rules
from mnemolog.projections.provenance import Provenance
from mnemolog.projections.retention_index import StoreRetentionIndex
from mnemolog.service.audit.erasure_records import ErasureRecords
from mnemolog.service.bus import CommandBus
from mnemolog.service.context import OPERATOR, Context
from mnemolog.service.erasure.edge import CommandEnds
from mnemolog.service.erasure.person import ErasablePeople
from mnemolog.service.errors import Failure, ServiceError
from mnemolog.service.read_counter import Recorder

Readiness = Callable[[], Awaitable[Mapping[str, str]]]
"""Returns a reason for each part that does not work yet; empty if all do."""
ReadIntegrity = Callable[[], Awaitable[Integrity | None]]
"""Returns the result of the last comparison of log and views, or None if they are not compared."""
GrantKey = Callable[[str, str, str, str], tuple[str, str]]
"""(tenant, actor, key id, public key): returns the next grant of a key, and the time of its end as text."""
_T = TypeVar("_T")


@dataclass(frozen=True, slots=True, kw_only=True)
class ServerPorts:
    """What only a process has that serves HTTP."""

    commands: Commands | None = None
    changes: Changes | None = None
    erasures: ErasureRecords | None = None
    integrity: ReadIntegrity | None = None
    grant_key: GrantKey | None = None


def require_port(port: _T | None) -> _T:
    """Return one of the `ServerPorts`. Raises ServiceError if this process does not have it."""
    if port is None:
        raise ServiceError(Failure.AWAY, "only a server answers this; `mnemolog serve` starts one")
    return port


@dataclass(frozen=True, slots=True, kw_only=True)
class Ports:
    """`clock` returns µs since 1970, `entropy` the given number of random bytes. No `recorder`, no usage log."""

    bus: CommandBus
    queries: Queries
    provenance: Provenance
    search: Search
    audits: Audits
    ready: Readiness
    clock: Callable[[], int]
    entropy: Callable[[int], bytes]
    recorder: Recorder | None = None
    people: ErasablePeople
    due: StoreRetentionIndex
    sweeps: Sweeps
    rules: Callable[[], Rules] = Rules
    server: ServerPorts = field(default_factory=ServerPorts)
    command_ends: CommandEnds
    prove_erasure: ProveErasure | None = None
    """Only a command has it, with the auditor's key."""
    open_usage: Callable[[], AbstractAsyncContextManager[Usage]]
    search_texts: bool = True
    """Whether to look for a person's search texts in the usage log."""

    def record_usage(
        self,
        ctx: Context,
        action: Action,
        result_count: int,
        *,
        agent: str | None = None,
        invoker: str | None = None,
        stream: str | None = None,
        query: str | None = None,
    ) -> None:
        """Add a read to the usage log: what was read, and how many results it had."""
        if self.recorder is not None:
            if ctx.principal.actor == OPERATOR or (action == "search" and ctx.principal.inspecting):
                action = "audit"
            scope = UsageScope(agent, invoker, stream)
            if ctx.usage is not None and not result_count:
                # A short-lived program may be checking an erasure that no running process remembers.
                scope = UsageScope()
                query = None
            self.recorder.record_read(
                ctx.tenant, ctx.principal.actor, action, scope, result_count, query, mode=ctx.usage
            )

    async def use_usage_log(self, work: Callable[[Usage], Awaitable[_T]]) -> _T:
        """Open the usage log and work on it, on another thread: it may block."""

        async def run() -> _T:
            async with self.open_usage() as usage:
                return await work(usage)

        return await asyncio.to_thread(lambda: asyncio.run(run()))

"""What use cases work with. `runtime.bootstrap` provides it for both runtimes and for commands."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass

from mnemolog.domain.ports.audit import Audits
from mnemolog.domain.ports.people import People
from mnemolog.domain.ports.queries import Queries, WholeErased
from mnemolog.domain.ports.search import Search
from mnemolog.domain.ports.usage import Action, UsageScope
from mnemolog.service.bus import CommandBus
from mnemolog.service.context import Context
from mnemolog.service.read_counter import Recorder

Readiness = Callable[[], Awaitable[Mapping[str, str]]]
"""Returns a reason for each part that does not work yet; empty if all do."""
EraseTenant = Callable[[str, str], Awaitable[WholeErased]]
"""Erases all data of a tenant for an actor, as far as possible within a request. Raises Unavailable."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Ports:
    """`clock` returns µs since 1970, `entropy` the given number of random bytes. No `recorder`, no usage log."""

    bus: CommandBus
    queries: Queries
    search: Search
    audits: Audits
    ready: Readiness
    clock: Callable[[], int]
    entropy: Callable[[int], bytes]
    recorder: Recorder | None = None
    people: People | None = None
    erase_tenant: EraseTenant | None = None

    def record_usage(
        self,
        ctx: Context,
        action: Action,
        found: int,
        *,
        agent: str | None = None,
        invoker: str | None = None,
        stream: str | None = None,
        query: str | None = None,
    ) -> None:
        """Add a read to the usage log: what was read, and how many results it had."""
        if self.recorder is not None:
            scope = UsageScope(agent, invoker, stream)
            self.recorder.used(ctx.tenant, ctx.principal.actor, action, scope, found, query)

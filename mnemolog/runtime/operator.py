"""The port for operators' commands: send a tenant's command, and read the views.

`embedded.operator` implements it for a data folder, `distributed.operator` for the distributed runtime.
"""

from __future__ import annotations

import secrets
from collections.abc import Sequence
from typing import Protocol

from mnemolog.domain.aggregates.access import RIGHTS
from mnemolog.domain.codec import Envelope
from mnemolog.domain.ports.storage import Store
from mnemolog.domain.ports.usage import Usage
from mnemolog.domain.values.errors import MnemologError
from mnemolog.domain.values.outcomes import Accepted, Outcome, Rejected
from mnemolog.domain.values.schema import Command
from mnemolog.projections.people import StorePeople
from mnemolog.projections.queries import StoreQueries
from mnemolog.projections.retention_index import StoreDue
from mnemolog.service.bus import EnvelopeFactory
from mnemolog.service.context import OPERATOR, Context, Principal

ACTOR = OPERATOR


class CommandRejected(MnemologError):
    """The command was rejected."""


class Operator(Protocol):
    """What operators' commands need from a deployment."""

    @property
    def store(self) -> Store:
        """The store of the views."""
        ...

    @property
    def queries(self) -> StoreQueries:
        """The views. They include all commands that were accepted before."""
        ...

    @property
    def people(self) -> StorePeople:
        """What the views contain about people."""
        ...

    @property
    def due(self) -> StoreDue:
        """What is due for deletion, and what waits for erasure."""
        ...

    @property
    def usage(self) -> Usage:
        """The usage log."""
        ...

    async def submit(self, tenant: str, command: Command) -> Accepted:
        """Send a tenant's command and return its acceptance once reads show it. Raises CommandRejected, Unavailable."""
        ...

    async def propose(self, envelopes: Sequence[Envelope]) -> Sequence[Outcome]:
        """Send commands and return their outcomes in order, once reads show them. Raises Unavailable."""
        ...


def operator_context(tenant: str) -> Context:
    """Return the context for one call by an operator, who has all rights."""
    return Context(Principal(tenant, ACTOR, rights=RIGHTS))


def envelope_of(tenant: str, command: Command) -> Envelope:
    """Return the envelope of an operator's command. Raises ServiceError if its target cannot exist."""
    ctx, factory = operator_context(tenant), EnvelopeFactory(secrets.token_bytes)
    return factory.make_envelope(ctx, factory.make_id(ctx), command)


def require_accepted(outcome: Outcome) -> Accepted:
    """Return the acceptance. Raises CommandRejected."""
    if isinstance(outcome.result, Rejected):
        raise CommandRejected(outcome.result.detail)
    return outcome.result

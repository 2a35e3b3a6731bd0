"""Helpers for calling the service as the operator, and for sending commands directly."""

from __future__ import annotations

import secrets

from mnemolog.domain.aggregates.access import RIGHTS
from mnemolog.domain.codec import Envelope
from mnemolog.domain.values.errors import MnemologError
from mnemolog.domain.values.outcomes import Accepted, Outcome, Rejected
from mnemolog.domain.values.schema import Command
from mnemolog.service.bus import EnvelopeFactory
from mnemolog.service.context import OPERATOR, Context, Principal


class CommandRejected(MnemologError):
    """The command was rejected."""


def operator_context(tenant: str) -> Context:
    """Return the context for one call by an operator, who has all rights."""
    return Context(Principal(tenant, OPERATOR, rights=RIGHTS))


def envelope_of(tenant: str, command: Command) -> Envelope:
    """Return the envelope of an operator's command. Raises ServiceError if its target cannot exist."""
    ctx = operator_context(tenant)
    factory = EnvelopeFactory(secrets.token_bytes)
    return factory.make_envelope(ctx, factory.make_id(ctx), command)


def require_accepted(outcome: Outcome) -> Accepted:
    """Return the accepted result, or raise CommandRejected."""
    if isinstance(outcome.result, Rejected):
        raise CommandRejected(outcome.result.detail)
    return outcome.result

"""Give the same response for malformed ids, unknown ids and other people's ids."""

from __future__ import annotations

from dataclasses import replace

from mnemolog.domain.ports.queries import ThingKind
from mnemolog.domain.values.ids import parse_id
from mnemolog.domain.values.outcomes import Rejected
from mnemolog.domain.values.schema import Command
from mnemolog.service.context import Context
from mnemolog.service.errors import not_found_error
from mnemolog.service.ports import Ports


def normalize_id(identifier: str, noun: str) -> str:
    """Return the id in lower case. A malformed id raises the same not-found error as an unknown id."""
    lowercase_id = identifier.lower()  # some programs write UUIDs in upper case
    if parse_id(lowercase_id) != lowercase_id:
        raise not_found_error(noun)
    return lowercase_id


async def send_deletion(ports: Ports, ctx: Context, kind: ThingKind, identifier: str, command: Command) -> None:
    """Send a delete command. A retry with the same idempotency key succeeds, although the entity is gone."""
    if kind == "memory" and ctx.principal.user is None:  # Only unrestricted callers can delete shared memories.
        user = await ports.queries.user_of(ctx.tenant, kind, identifier)
        await ports.people.holds.protect_evidence(ctx.tenant, user, ids={identifier})

    if ctx.principal.user is None or await ports.queries.user_of(ctx.tenant, kind, identifier) is not None:
        await ports.bus.send(ctx, command, kind)
        return
    if ctx.idempotency_key is None:
        raise not_found_error(kind)

    # Send the command, since only the log can recognise a retry. Otherwise raise a plain not-found error, identical to
    # the one for another user's entity.
    attempt = replace(ctx, positions={})
    (result,) = await ports.bus.send_many(attempt, [command])
    if isinstance(result, Rejected):
        raise not_found_error(kind)
    ctx.command_id, ctx.positions = attempt.command_id, attempt.positions

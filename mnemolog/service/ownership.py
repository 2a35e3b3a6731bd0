"""Change a thing by its id, which does not tell whose it is."""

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
    """Return a valid id in lower case. Otherwise, raise the same error as for an id that does not exist."""
    lowercase_id = identifier.lower()  # some programs write UUIDs in upper case
    if parse_id(lowercase_id) != lowercase_id:
        raise not_found_error(noun)
    return lowercase_id


async def require_owner(ports: Ports, ctx: Context, kind: ThingKind, identifier: str) -> None:
    """Raise ServiceError if a person's credential is about to change what is not this person's."""
    user = ctx.principal.user
    if user is not None and await ports.queries.user_of(ctx.tenant, kind, identifier) != user:
        raise not_found_error(kind)


async def delete_owned(ports: Ports, ctx: Context, kind: ThingKind, identifier: str, command: Command) -> None:
    """Send the command that deletes a thing. A repeat with its idempotency key succeeds, though the thing is gone."""
    user = ctx.principal.user
    owner = None if user is None else await ports.queries.user_of(ctx.tenant, kind, identifier)
    if owner == user:
        await ports.bus.send(ctx, command, kind)
        return
    if owner is not None or ctx.idempotency_key is None:
        raise not_found_error(kind)
    # Only the log knows whether this is a repeat. If it is none, the answer must be the one for somebody else's thing,
    # so it names neither a command nor another reason.
    attempt = replace(ctx, positions={})
    (result,) = await ports.bus.send_many(attempt, [command])
    if isinstance(result, Rejected):
        raise not_found_error(kind)
    ctx.command_id, ctx.positions = attempt.command_id, attempt.positions

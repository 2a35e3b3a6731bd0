"""Use cases for memory spaces. A space is looked up by tenant and user, so another user's space is not found."""

from __future__ import annotations

from typing import cast

from mnemolog.domain.aggregates import space
from mnemolog.domain.aggregates.session_commands import InSpace
from mnemolog.domain.ports.queries import CountedPage, SpaceRow
from mnemolog.domain.values.schema import dump_given
from mnemolog.service.context import Context
from mnemolog.service.errors import not_found_error
from mnemolog.service.ports import Ports
from mnemolog.service.use_case import UseCases, use_case

SPACE = "memory space"


class Spaces(UseCases):
    """Manages memory spaces, which contain sessions."""

    @use_case()
    async def create(self, ctx: Context, new: space.NewSpace) -> SpaceRow:
        """Create a memory space owned by the caller."""
        user = ctx.principal.speaker
        command = space.CreateSpace(target=space.ByUser(user=user), parts=(new,))
        accepted = await self.ports.bus.send(ctx, command, SPACE)
        fact = accepted.facts[0]
        if accepted.repeated:
            return await read_space(self.ports, ctx, fact.subject)
        return cast("SpaceRow", {"id": fact.subject, "user": user, "created": fact.time, **new.model_dump()})

    @use_case()
    async def page(self, ctx: Context, key: str | None, skip: int, limit: int) -> CountedPage[SpaceRow]:
        """List the spaces visible to the caller, oldest first. With a deduplication key, list only the caller's own."""
        user = ctx.principal.user if key is None else ctx.principal.speaker
        page = await self.ports.queries.spaces(ctx.tenant, user, key, skip, limit)
        self.ports.record_usage(ctx, "list", len(page.items))
        return page

    @use_case()
    async def get(self, ctx: Context, identifier: str) -> SpaceRow:
        """Show a memory space."""
        row = await read_space(self.ports, ctx, identifier)
        self.ports.record_usage(ctx, "read", 1, stream=f"space/{row['id']}")
        return row

    @use_case()
    async def update(self, ctx: Context, identifier: str, change: space.SpaceChange) -> SpaceRow:
        """Change a memory space. The result reflects this change, regardless of concurrent writes."""
        target = await locate_space(self.ports, ctx, identifier)
        before = await self.ports.queries.space(ctx.tenant, target.user, identifier)
        accepted = await self.ports.bus.send(ctx, space.UpdateSpace(target=target, parts=(change,)), SPACE)
        if accepted.repeated:
            return await read_space(self.ports, ctx, identifier)
        return cast("SpaceRow", {**(before or await read_space(self.ports, ctx, identifier)), **dump_given(change)})

    @use_case()
    async def delete(self, ctx: Context, identifier: str) -> None:
        """Soft-delete a memory space with its sessions and their events."""
        await self.ports.bus.send(ctx, space.DeleteSpace(target=await locate_space(self.ports, ctx, identifier)), SPACE)


async def read_space(ports: Ports, ctx: Context, identifier: str) -> SpaceRow:
    """Return a space. Raises not-found if it is missing or inaccessible."""
    row = await ports.queries.space(ctx.tenant, ctx.principal.user, identifier)
    if row is None:
        raise not_found_error(SPACE)
    return row


async def locate_space(ports: Ports, ctx: Context, identifier: str) -> InSpace:
    """Build the command target for a space. If it belongs to another user, the sequencer will reject the command."""
    user = ctx.principal.user
    return InSpace(space=identifier, user=(await read_space(ports, ctx, identifier))["user"] if user is None else user)

"""Look up credentials, and sign callers out of the console.

Authentication itself relies on these calls, so they require no rights and expose no data.
"""

from __future__ import annotations

from collections.abc import Callable

from mnemolog.domain.aggregates.access import SignInTarget, SignOut
from mnemolog.domain.ports.queries import ClientRow, TokenRow
from mnemolog.service.context import Context, Principal
from mnemolog.service.use_case import UseCases


class Logins(UseCases):
    """Looks up valid credentials. Raises Unavailable if the views cannot answer."""

    async def find_token(self, sha256: str) -> TokenRow | None:
        """Return the API token with this hash."""
        return await self.ports.queries.token(sha256)

    async def find_client(self, tenant: str, identifier: str) -> ClientRow | None:
        """Return a tenant's client."""
        return await self.ports.queries.client(tenant, identifier)

    async def match_client(self, identifier: str, accept: Callable[[ClientRow], bool]) -> ClientRow | None:
        """Search all tenants for the newest client with this id that `accept` approves."""
        return await self.ports.queries.find_client(identifier, accept)

    async def sign_out(self, principal: Principal, sign_in: str) -> None:
        """Sign out of a console session, on every gateway.

        Raises ServiceError if the sign-out could not be recorded.
        """
        # Sign out without the caller's restrictions, because even a read-only credential must be able to sign out.
        ctx = Context(Principal(principal.tenant, principal.actor))
        await self.ports.bus.send(ctx, SignOut(target=SignInTarget(sign_in=sign_in)))

    async def is_signed_out(self, tenant: str, sign_in: str) -> bool:
        """Return whether the user has signed out of this console session."""
        return await self.ports.queries.is_signed_out(tenant, sign_in)

    def record_use(self, tenant: str, actor: str) -> None:
        """Record that a client or token was used just now. Users of an OIDC issuer are not tracked."""
        if self.ports.recorder is not None and actor.startswith(("client/", "token/")):
            self.ports.recorder.record_use(tenant, actor)

"""Credential lookups for authentication. They run before the caller is known, and expose no tenant data."""

from __future__ import annotations

from collections.abc import Callable

from mnemolog.domain.ports.queries import ClientRow, TokenRow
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

    def record_use(self, tenant: str, actor: str) -> None:
        """Record that a client or token was used just now. Users of an OIDC issuer are not tracked."""
        if self.ports.recorder is not None and actor.startswith(("client/", "token/")):
            self.ports.recorder.record_use(tenant, actor)

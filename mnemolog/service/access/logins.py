"""What authentication needs before the caller is known: the valid credentials, and nothing of any tenant's data."""

from __future__ import annotations

from collections.abc import Callable

from mnemolog.domain.ports.queries import ClientRow, TokenRow
from mnemolog.service.use_case import UseCases


class Logins(UseCases):
    """Looks up credentials. Raises Unavailable if it cannot tell."""

    async def find_token(self, sha256: str) -> TokenRow | None:
        """Return the API token with this hash."""
        return await self.ports.queries.token(sha256)

    async def find_client(self, tenant: str, identifier: str) -> ClientRow | None:
        """Return a tenant's client."""
        return await self.ports.queries.client(tenant, identifier)

    async def match_client(self, identifier: str, accept: Callable[[ClientRow], bool]) -> ClientRow | None:
        """Return the newest client of any tenant that has this id and is accepted."""
        return await self.ports.queries.find_client(identifier, accept)

    def record_use(self, tenant: str, actor: str) -> None:
        """Note that a client or token was used now. The users of an OIDC issuer are not watched."""
        if self.ports.recorder is not None and actor.startswith(("client/", "token/")):
            self.ports.recorder.record_use(tenant, actor)

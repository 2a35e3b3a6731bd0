"""The port `Oversight`: erasures that wait or are done, the names of credentials, and the next nightly sweep.

Answers are JSON and contain only data of the tenant that asks.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple, Protocol

from mnemolog.domain.values.schema import Json


class ErasuresPage(NamedTuple):
    """Erasures, done or in progress, newest first. `before` is the cursor for older ones, None if there are none."""

    items: Sequence[Json]
    before: str | None


class Oversight(Protocol):
    """Questions of a tenant's administrators. Raises InvalidQuestion for an invalid cursor, and Unavailable."""

    async def count_hidden(self, tenant: str) -> Sequence[Json]:
        """Return what is hidden but not yet erased.

        The number of each kind, since when, and when the first is erased.
        """
        ...

    async def erasures(self, tenant: str, before: str | None, limit: int) -> ErasuresPage:
        """Return the erasures of people and of an agent's data about a person, without their names."""
        ...

    async def erasure(self, tenant: str, identifier: str) -> Json | None:
        """Return an erasure with its progress, or None if there is none with this id."""
        ...

    async def receipt(self, tenant: str, identifier: str) -> Json | None:
        """Return the signed receipt of an erasure or of what was erased, or None if there is none with this id."""
        ...

    async def principals(self, tenant: str) -> Sequence[Json]:
        """Return the valid credentials, with the names that facts and usage records use for them."""
        ...

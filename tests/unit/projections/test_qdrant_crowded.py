"""The check for owners that are too large for an exact search uses a filter that Qdrant estimates correctly."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock

import pytest

from mnemolog.domain.ports.storage import Scope
from mnemolog.projections.qdrant_index.index import QdrantVectors

pytestmark = pytest.mark.unit


def test_the_owner_size_estimate_omits_the_tenant_filter() -> None:
    """Qdrant multiplies the filters' selectivities, so a tenant with 10% of the index turns 900,000 into 90,000."""
    client: Any = AsyncMock()
    client.count.return_value = SimpleNamespace(count=900_000)
    collection: Any = SimpleNamespace(name="m")
    assert asyncio.run(QdrantVectors(client, collection, exact_up_to=100_000)._is_crowded(Scope("acme", "a", "i")))
    assert [one.key for one in client.count.call_args.kwargs["count_filter"].must] == ["owner"]

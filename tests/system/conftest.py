from __future__ import annotations

from collections.abc import Iterator

import pytest

from tests.support.redis_servers import RedisServer


@pytest.fixture
def redis() -> Iterator[RedisServer]:
    """Return a private Redis server."""
    server = RedisServer()
    yield server
    server.remove()
